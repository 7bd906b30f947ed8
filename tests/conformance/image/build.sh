#!/bin/bash
# build.sh FOLDER PROGRAMS BUSYBOX: builds the project's Containerfile with buildah, as
# FOLDER/hedgerow.tar, and the image of the test pods as FOLDER/busybox.tar.
#
# It uses no registry. A minimal Debian stands in for the base image, and the folder PROGRAMS for
# the stage that compiles. Needs root, debootstrap and buildah. MIRROR names another Debian mirror.
set -euo pipefail
source=$(realpath "$(dirname "$0")/../../..")
programs=$(realpath "$2")
busybox=$(realpath "$3")
cd "$1"
base=docker.io/library/debian:bookworm-slim
buildah=(buildah --root "$PWD/storage" --runroot "$PWD/run" --storage-driver vfs)

if ! "${buildah[@]}" inspect --type image $base &> /dev/null; then
    rm -rf root
    debootstrap --arch=amd64 --variant=minbase bookworm root ${MIRROR:-}
    rm -rf root/var/cache/apt/archives/*.deb root/var/lib/apt/lists/* root/usr/share/{doc,locale,man}
    container=$("${buildah[@]}" from scratch)
    "${buildah[@]}" add --quiet "$container" root /
    "${buildah[@]}" config --env PATH=/usr/sbin:/usr/bin:/sbin:/bin "$container"
    "${buildah[@]}" commit --quiet --rm "$container" $base
    rm -rf root
fi

rm -rf stage hedgerow.tar busybox.tar
mkdir -p stage/programs
install -s -t stage/programs "$programs"/hedgerow{,-csi,-docker}
sed -n "\\|^FROM $base|,\$p" "$source/packaging/container/Containerfile" > stage/Containerfile
"${buildah[@]}" build --isolation chroot --pull-never --layers --build-context "build=$PWD/stage" \
    --tag localhost/hedgerow:test stage

# With its entrypoint it is a pod's sandbox, or a sidecar that does nothing.
mkdir -p stage/root/bin
cp "$busybox" "$source/tests/conformance/container/writer" stage/root/bin
chroot stage/root /bin/busybox --install -s /bin
container=$("${buildah[@]}" from scratch)
"${buildah[@]}" add --quiet "$container" stage/root /
"${buildah[@]}" config --env PATH=/bin --cmd '' \
    --entrypoint '["sh", "-c", "trap exit TERM; sleep 86400 & wait", "sh"]' "$container"
"${buildah[@]}" commit --quiet --rm "$container" localhost/busybox:test

for name in hedgerow busybox; do
    "${buildah[@]}" push --quiet localhost/$name:test docker-archive:$name.tar:localhost/$name:test
done
"${buildah[@]}" rmi --prune > /dev/null

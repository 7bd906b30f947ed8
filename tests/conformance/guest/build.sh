#!/bin/bash
# build.sh SUITE FOLDER: makes a guest's root, disk, kernel and initrd there, from the packages of
# that Debian release which the file SUITE.packages lists.
# Needs root, debootstrap and mkfs.ext4. MIRROR names another Debian mirror.
set -euo pipefail
packages=$(sed 's/#.*//' "$(dirname "$0")/$1.packages" | xargs)
cd "$2"
debootstrap --arch=amd64 --variant=minbase "$1" root ${MIRROR:-}
# apt installs the rest, since debootstrap cannot order Debian 13's systemd. No service may start,
# and the initrd is made once, below.
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
mount -t proc proc root/proc
chroot root apt-get update
DEBIAN_FRONTEND=noninteractive INITRD=No chroot root apt-get install -y --no-install-recommends \
    -o Dpkg::Options::=--force-unsafe-io $packages
umount root/proc
rm root/usr/sbin/policy-rc.d
# Drivers for hardware that the emulator lacks are most of the kernel package.
rm -rf root/lib/modules/*/kernel/{sound,drivers/{gpu,iio,infiniband,media,net/wireless,staging}}
chroot root depmod "$(ls root/lib/modules)"
printf '%s\n' virtio_pci virtio_blk virtio_net ext4 >> root/etc/initramfs-tools/modules
sed -i 's/^MODULES=.*/MODULES=list/' root/etc/initramfs-tools/initramfs.conf
chroot root update-initramfs -c -k "$(ls root/lib/modules)"
cp root/boot/vmlinuz-* vmlinuz
cp root/boot/initrd.img-* initrd.img
rm -rf root/boot/* root/var/cache/apt root/var/lib/apt/lists/* root/usr/share/{doc,locale,man}

# debootstrap copies these from the host. The guest knows no name but its own.
echo guest > root/etc/hostname
echo '127.0.0.1 localhost guest' > root/etc/hosts
: > root/etc/resolv.conf

# All else comes on the second disk, so that a changed job needs no new root.
cat > root/sbin/guest-init <<'INIT'
#!/bin/sh
mkdir /job && tar -C /job -xf /dev/vdb && exec bash /job/guest/init.sh
INIT
chmod 755 root/sbin/guest-init

truncate -s 4G root.img
mkfs.ext4 -q -F -d root root.img

#!/bin/bash
# container.sh FOLDER NAME: boots a server of the runbook tests, and ends when its systemd does.
#
# Run it as root, in the server's network namespace. The server's root is this machine's with an
# overlay in memory, so nothing that it installs stays. FOLDER is at /srv/test in every server.
set -euo pipefail
folder=$1 name=$2 stage=${3:-outside}
base=$folder/$name

# Gives the server a cgroup of its own, below the caller's.
confine() {
    mkdir -p "$base/cgroups"
    mount -t cgroup2 none "$base/cgroups"
    local parent
    parent=$base/cgroups$(sed -n 's/^0:://p' /proc/self/cgroup)
    # Those of runs that were killed. A cgroup with a process cannot be removed.
    find "$parent" -maxdepth 1 -name 'hedgerow-test-*' -mmin +10 \
        -exec find {} -depth -type d -delete \; 2> /dev/null || true
    CGROUP=$(mktemp -d "$parent/hedgerow-test-XXXXXX")
    export CGROUP
    unshare --mount --uts --ipc --pid --fork --kill-child "$0" "$folder" "$name" inside || true
    find "$CGROUP" -depth -type d -delete || true
}

mount_root() {
    mkdir -p "$base/layers"
    mount -t tmpfs none "$base/layers"
    cd "$base/layers"
    mkdir upper work root
    mount -t overlay none -o lowerdir=/,upperdir=upper,workdir=work root
    cd root
    mount -t proc none proc
    mount -o bind,ro proc/sys proc/sys
    mount -t sysfs -o ro none sys
    mount -t tmpfs -o mode=755 none dev
    cp -a /dev/{null,zero,full,random,urandom,tty} dev
    ln -s pts/ptmx dev/ptmx
    mount -t tmpfs -o mode=755 none run
    mount -t tmpfs none tmp
    mkdir -p srv/test mnt/backups "$folder/backups"
    mount --bind "$folder" srv/test
    mount --bind "$folder/backups" mnt/backups
}

# Leaves systemd nothing of this machine's to start.
remove_services() {
    rm -rf etc/systemd/system/* usr/lib/systemd/system-generators \
        {usr/,}lib/systemd/system/*.{wants,requires} {etc,var/lib}/hedgerow
    # Without package lists and triggers for manual pages, apt takes a second and not five.
    rm -rf var/lib/apt/lists/* etc/apt/sources.list* var/lib/man-db/auto-update
    : > etc/fstab
    printf '[Unit]\nDefaultDependencies=no\n' | tee etc/systemd/system/{sysinit,basic}.target > /dev/null
    mkdir -p etc/systemd/system/hedgerow.service.d
    printf '[Service]\nStandardOutput=append:/srv/test/logs/%s.log\n[Unit]\nStartLimitIntervalSec=0\n' \
        "$name" > etc/systemd/system/hedgerow.service.d/test.conf
}

case $stage in
outside) exec unshare --mount --propagation private "$0" "$folder" "$name" confined ;;
confined) confine ;;
inside)
    echo 0 > "$CGROUP/cgroup.procs"
    mount_root
    remove_services
    echo "$name" | tee etc/hostname > /proc/sys/kernel/hostname
    { echo 127.0.0.1 localhost; for n in 1 2 3 4; do echo "10.0.0.$n node-$n"; done; } > etc/hosts
    pivot_root . .
    umount -l .
    cd /
    # As at a real boot, so that a drive which is mounted later reaches the unit's sandbox.
    mount --make-rshared /
    exec env -i container=test unshare --cgroup sh -ec '
        mount -t cgroup2 none /sys/fs/cgroup
        exec /lib/systemd/systemd --system --unit=basic.target --log-target=null'
    ;;
esac

# The guest's steps of the job `cinder`. It logs in as os-brick does on a compute host.

# cinder_mount PORTAL TARGET USER SECRET: mounts the volume at /mnt, and formats an empty one.
cinder_mount() {
    local node=(iscsiadm -m node -p "$1" -T "$2") device=/dev/disk/by-path/ip-$1-iscsi-$2-lun-0
    "${node[@]}" -o new > /dev/null
    "${node[@]}" -o update -n node.session.auth.authmethod -v CHAP \
        -n node.session.auth.username -v "$3" -n node.session.auth.password -v "$4"
    "${node[@]}" --login
    timeout 120 sh -c "until [ -b $device ]; do sleep 1; done"
    blkid -p "$device" > /dev/null || mkfs.ext4 -q "$device"
    mount "$device" /mnt
}

cinder_unmount() {
    umount /mnt
    iscsiadm -m node --logoutall=all
}

# cinder_write NAME: a durable file of random bytes, whose digest stays in the guest.
cinder_write() {
    head -c 2M /dev/urandom > "/mnt/$1"
    sha256sum "/mnt/$1" > "/tmp/$1.sum"
    sync -f /mnt
}

# cinder_grow GIB: the mounted device has this size now, and its file system grows to it.
cinder_grow() {
    local device
    device=$(findmnt -no SOURCE /mnt)
    for _ in $(seq 60); do
        iscsiadm -m session --rescan > /dev/null
        [ "$(blockdev --getsize64 "$device")" = $(($1 << 30)) ] && break
        sleep 1
    done
    same $(($1 << 30)) "$(blockdev --getsize64 "$device")"
    resize2fs "$device"
}

# cinder_holds NAME...: the volume has these files and no others.
cinder_holds() {
    same "$*" "$(ls -I lost+found /mnt | xargs)"
    for name; do
        sha256sum -c "/tmp/$name.sum"
    done
}

# cinder_connect NAME CONNECTION_INFO: os-brick attaches the volume with multipath, as Nova has it
# do. A writer starts on the device.
cinder_connect() {
    echo "$2" > "/tmp/$1.json"
    python3 /job/container/brick.py connect "/tmp/$1.json" > "/tmp/$1.device"
    [[ $(realpath "$(< "/tmp/$1.device")") == /dev/dm-* ]]
    volumes_start_writer "$1" "$(< "/tmp/$1.device")"
    volumes_await_writer "$1"
}

# cinder_disconnect NAME
cinder_disconnect() {
    volumes_check_writer "$1"
    python3 /job/container/brick.py disconnect "/tmp/$1.json"
}

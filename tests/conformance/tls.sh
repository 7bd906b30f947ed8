# The guest's steps of the TLS jobs. /tmp/plaintext has 4 MiB that no capture may show.

# tls_start TEXT: installs the host's certificate as the manual says, and starts tlshd.
tls_start() {
    mkdir -p /etc/pki
    cp -r /job/certificate /etc/pki/hedgerow
    cp /etc/pki/hedgerow/tlshd.conf /etc
    modprobe -a tls nfsv4
    tlshd -s > /tmp/tlshd.log 2>&1 &
    seq -f "$1 %015.0f" 131072 > /tmp/plaintext
    nvme_until pgrep -x tlshd
}

# tls_mounts SERVER MODE SHARES: with xprtsec=MODE just these shares are listed, and can be mounted.
tls_mounts() {
    local share
    nfs_mount "$1:/" /mnt 4.2 "xprtsec=$2" || { cat /tmp/tlshd.log; return 1; }
    same "$(xargs -n 1 <<< "$3" | sort)" "$(ls /mnt)"
    umount /mnt
    for share in open tls mtls named other; do
        if [[ " $3 " == *" $share "* ]]; then
            nfs_mount "$1:/$share" /mnt 4.2 "xprtsec=$2"
            echo "$2" >> /mnt/visits
            umount /mnt
        else
            refused denied mount -t nfs -o "vers=4.2,xprtsec=$2" "$1:/$share" /mnt
        fi
    done
}

# tls_put FILE
tls_put() {
    dd if=/tmp/plaintext of="$1" bs=1M oflag=direct conv=fsync status=none
}

# tls_holds FILE
tls_holds() {
    dd if="$1" bs=1M count=4 iflag=direct status=none | cmp - /tmp/plaintext
}

# tls_version_3 SERVER: mounts, writes and locks.
tls_version_3() {
    nfs_mount "$1:/open" /mnt 3 vers=3,xprtsec=tls
    tls_put /mnt/file
    flock /mnt/file true
    umount /mnt
}

# tls_is_cut_off SERVER: a new mount fails, and so does a write through the one at /mnt1.
tls_is_cut_off() {
    mkdir -p /late
    ! timeout -s KILL 10 mount -t nfs -o xprtsec=mtls,retry=0,nosharecache "$1:/named" /late &&
        ! timeout -s KILL 10 touch /mnt1/late
}

# tls_start_load FOLDER SERVER DISK: the load of the NFS jobs, and one connection of qemu.
tls_start_load() {
    local server="server.type=inet,server.host=$2,server.port=10809"
    # The load fills that file only if it is missing.
    cp /tmp/plaintext /tmp/noise
    nfs_start_load "$1"
    mkfifo /tmp/qemu.in
    qemu-io --object tls-creds-x509,id=tls,endpoint=client,dir=/etc/pki/hedgerow \
        --image-opts "driver=nbd,$server,export=$3,tls-creds=tls,reconnect-delay=600" \
        <> /tmp/qemu.in > /tmp/qemu.out 2>&1 &
    echo "$2 $3" > /tmp/qemu.disk
}

# tls_use_disk ROUND: that connection writes, and another reads all that it has written so far.
tls_use_disk() {
    local server disk round
    read -r server disk < /tmp/qemu.disk
    echo "write -s /tmp/plaintext $((4 * $1))M 4M" > /tmp/qemu.in
    nvme_until grep -q "wrote 4194304/4194304 bytes at offset $(($1 << 22))" /tmp/qemu.out ||
        { cat /tmp/qemu.out; return 1; }
    qemu-img dd --object tls-creds-x509,id=tls,endpoint=client,dir=/etc/pki/hedgerow --image-opts \
        "if=driver=nbd,host=$server,export=$disk,tls-creds=tls" of=/tmp/read bs=4M count=$(($1 + 1))
    for ((round = 0; round <= $1; round++)); do cat /tmp/plaintext; done | cmp - /tmp/read
}

# tls_through_stunnel DISK NQN: writes over iSCSI, and reads over NVMe/TCP.
tls_through_stunnel() {
    local node=(iscsiadm -m node -T "iqn.2026-11.io.hedgerow:$1" -p 127.0.0.1:3261)
    local device=/dev/disk/by-path/ip-127.0.0.1:3261-iscsi-iqn.2026-11.io.hedgerow:$1-lun-0
    stunnel4 /job/stunnel.conf
    start_iscsid
    "${node[@]}" -o new
    "${node[@]}" --login
    nvme_until test -b "$device"
    tls_put "$device"
    "${node[@]}" --logout
    modprobe nvme_tcp
    nvme connect --transport=tcp --traddr=127.0.0.1 --trsvcid=4421 --nqn="$2"
    nvme_name "$1" "$2"
    nvme_until test -b "/tmp/$1"
    tls_holds "/tmp/$1"
}

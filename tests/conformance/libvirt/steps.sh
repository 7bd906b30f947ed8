# The steps of the jobs `libvirt*` on a host, beside the commands of the manual.

# start_libvirt ADDRESS
start_libvirt() {
    ip address add "$1/24" dev eth0
    ip link set eth0 up
    printf '%s\n' '10.0.2.11 host1' '10.0.2.12 host2' >> /etc/hosts
    virtlogd --daemon
    libvirtd --daemon --listen
    virsh version
}

# Makes golden.qcow2 from busybox, the guest agent and its libraries.
make_image() {
    mkdir -p /tmp/image/{bin,sbin,dev,proc,run,sys,tmp,data}
    cd /tmp/image
    ldd /usr/sbin/qemu-ga | grep -o '/[^ ]*' | xargs cp --parents -t . /usr/sbin/qemu-ga
    cp /bin/busybox bin
    chroot . /bin/busybox --install -s /bin
    install /job/libvirt/vm.sh sbin/vm
    cd
    mkfs.ext4 -q -b 4096 -d /tmp/image golden.raw 128M
    qemu-img convert -O qcow2 golden.raw golden.qcow2
}

# Puts the manual's disk.xml into a domain.
make_domain() {
    sed '/<devices>/r disk.xml' /job/libvirt/domain.xml > vm1.xml
}

# agent COMMAND ARGUMENTS: what the guest agent returns.
agent() {
    virsh qemu-agent-command vm1 --block "{\"execute\": \"$1\", \"arguments\": $2}" | jq .return
}

await_agent() {
    until agent guest-ping {} &> /dev/null; do
        [ "$(virsh domstate vm1)" = running ]
        sleep 1
    done
}

# in_guest STEP: runs a function of vm.sh.
in_guest() {
    local process status
    await_agent
    process=$(agent guest-exec '{"path": "/sbin/vm", "arg": ["'"$1"'"], "capture-output": true}')
    while :; do
        status=$(agent guest-exec-status "$process")
        [[ $status != *'"exited": true'* ]] || break
        sleep 1
    done
    jq -j '."out-data", ."err-data" | values | @base64d' <<< "$status"
    [ "$(jq .exitcode <<< "$status")" = 0 ]
}

# check_portal ADDRESS: qemu is connected to that node, and to no other.
check_portal() {
    ss -Htn state established '( dport = 3260 or dport = 10809 )' | awk '{print $4}' |
        cut -d: -f1 | sort -u | diff - <(echo "$1")
}

# The host has no definition of the guest, from which a second one could start on the same disk.
check_guest_left() {
    [ -z "$(virsh list --all --name)" ]
}

# Cancels a migration after the destination has opened the disk. At 1 MiB/s it cannot end earlier.
cancel_migration() {
    local speed
    speed=$(virsh migrate-getspeed vm1)
    virsh migrate --live --bandwidth 1 vm1 qemu+tcp://host2/system &
    until [[ $(virsh domjobinfo vm1) =~ Memory\ processed:[\ 0-9.]*MiB ]]; do
        kill -0 $!
        sleep 1
    done
    in_guest await_load
    virsh domjobabort vm1
    if wait $!; then return 1; fi
    virsh migrate-setspeed vm1 "$speed"
}

# The guest pauses again until qemu has reconnected. A completed flush shows that qemu has.
resume_guest() {
    local before
    before=$(flushes)
    until [ "$(flushes)" -gt "$before" ] && [ "$(virsh domstate vm1)" = running ]; do
        [ "$(virsh domstate vm1)" = running ] || virsh resume vm1
        sleep 1
    done
}

flushes() {
    virsh domblkstat vm1 vda | awk '$2 == "flush_operations" {print $3}'
}

# check_file_system DISK: exports it to /tmp/disk.raw. Only a frozen or read-only ext4 passes.
check_file_system() {
    hedgerow disk export --force "$1" /tmp/disk.raw
    [[ $(dumpe2fs -h /tmp/disk.raw) != *needs_recovery* ]]
    e2fsck -fn /tmp/disk.raw
}

exported_file() {
    debugfs -R "cat $1" /tmp/disk.raw
}

# check_snapshot CLONE: it has what only the freeze wrote back, and nothing later.
check_snapshot() {
    check_file_system "$1"
    [ "$(exported_file /marks)" = mark ]
}

# Stops the load and the guest. The disk must have the files as the guest remembers them.
check_disk() {
    local sum file
    in_guest stop_load | tee /tmp/sums
    virsh destroy vm1
    check_file_system vm1
    [ -s /tmp/sums ]
    while read -r sum file; do
        [ "$(exported_file "/data/$file" | md5sum)" = "$sum  -" ]
    done < /tmp/sums
}

check_golden() {
    hedgerow disk export golden - | cmp - golden.raw
}

# The guest's steps of the SCSI jobs. A step fails at its first failing command.

# For sg_raw, because sg_turs of sg3-utils 1.48 sends nothing.
TEST_UNIT_READY=(00 00 00 00 00 00)

# scsi_eventually COMMAND...: repeats the command until it succeeds, for about three minutes.
scsi_eventually() {
    for _ in $(seq 180); do
        "$@" > /dev/null 2>&1 && return
        sleep 1
    done
    "$@"
}

# scsi_attentive COMMAND...: repeats a command of sg3-utils that ended with a unit attention, and so
# did nothing. A session gets one whenever its port becomes optimized or non-optimized.
scsi_attentive() {
    local status
    for _ in 1 2 3 4; do
        "$@" && return || status=$?
        [ "$status" = 6 ] || break
    done
    return "$status"
}

# scsi_path DISK HOST: the block device of one session.
scsi_path() {
    echo "/dev/disk/by-path/ip-$2:3260-iscsi-iqn.2026-11.io.hedgerow:$1-lun-0"
}

# scsi_discover DISK HOST...: discovery at the first host names the portal of each.
scsi_discover() {
    local found
    found=$(iscsiadm -m discovery -t sendtargets -p "$2" | sed -n "s/:3260,.*:$1\$//p" | sort)
    same "${*:2}" "$(echo $found)"
}

# scsi_log_in DISK HOST...
scsi_log_in() {
    local host
    for host in "${@:2}"; do
        iscsiadm -m node -T "iqn.2026-11.io.hedgerow:$1" -p "$host" --login > /dev/null
        scsi_eventually test -b "$(scsi_path "$1" "$host")"
    done
}

# scsi_block TEXT: a block that begins with the text.
scsi_block() {
    printf '%-512s' "$1"
}

# scsi_write DEVICE TEXT: writes the first block, past the kernel's cache and retries.
scsi_write() {
    scsi_block "$2" > /tmp/block
    scsi_attentive sg_raw --send=512 --infile=/tmp/block "$1" 2a 00 00 00 00 00 00 00 01 00
}

# scsi_holds DEVICE TEXT
scsi_holds() {
    same "$(scsi_block "$2")" "$(dd if="$1" bs=512 count=1 iflag=direct status=none)"
}

# scsi_swap DEVICE OLD NEW
scsi_swap() {
    { scsi_block "$2"; scsi_block "$3"; } > /tmp/blocks
    scsi_attentive sg_compare_and_write --in=/tmp/blocks --lba=0 --num=1 --xferlen=1024 "$1"
}

# scsi_compare_and_write DISK HOST HOST: of two hosts that expect the same block, the second fails.
scsi_compare_and_write() {
    local one other
    one=$(scsi_path "$1" "$2") other=$(scsi_path "$1" "$3")
    scsi_write "$one" free
    scsi_swap "$other" free 'locked by the second'
    refused Miscompare scsi_swap "$one" free 'locked by the first'
    scsi_holds "$one" 'locked by the second'
    scsi_swap "$one" 'locked by the second' free
    scsi_holds "$other" free
}

# scsi_copy SOURCE DESTINATION HOST READER: the target copies 2 MiB to another disk and offset.
scsi_copy() {
    local source
    source=$(scsi_path "$1" "$3")
    head -c 2M /dev/urandom > /tmp/data
    dd if=/tmp/data of="$source" bs=1M seek=1 oflag=direct status=none
    scsi_attentive sg_copy_results --params "$source" | grep 'Maximum segment length'
    scsi_attentive sg_xcopy if="$source" of="$(scsi_path "$2" "$3")" \
        bs=512 skip=2048 seek=4096 count=4096
    dd if="$(scsi_path "$2" "$4")" bs=1M skip=2 count=2 iflag=direct status=none | cmp - /tmp/data
}

# scsi_persist DEVICE OPTION...: sg_persist, once the unit attentions have been fetched.
scsi_persist() {
    scsi_eventually sg_raw "$1" "${TEST_UNIT_READY[@]}"
    scsi_attentive sg_persist --no-inquiry "${@:2}" "$1"
}

# scsi_keys DEVICE
scsi_keys() {
    scsi_persist "$1" --read-keys | sed -n 's/^ *0x//p' | sort | xargs
}

# scsi_fence DISK HOST HOST: each session stands for a host, and the second fences the first.
scsi_fence() {
    local one other
    one=$(scsi_path "$1" "$2") other=$(scsi_path "$1" "$3")
    scsi_persist "$one" --out --register --param-sark=a --param-aptpl
    scsi_persist "$one" --out --reserve --param-rk=a --prout-type=5
    refused 'Reservation Conflict' scsi_write "$other" 'not registered'
    scsi_persist "$other" --out --register --param-sark=b --param-aptpl
    same 'a b' "$(scsi_keys "$one")"
    scsi_write "$other" registered
    scsi_persist "$other" --out --preempt-abort --param-rk=b --param-sark=a --prout-type=5
    scsi_write "$other" survivor
}

# scsi_is_fenced DISK HOST HOST: what scsi_fence left, at both portals.
scsi_is_fenced() {
    local one other device
    one=$(scsi_path "$1" "$2") other=$(scsi_path "$1" "$3")
    for device in "$one" "$other"; do
        same b "$(scsi_keys "$device")"
        scsi_persist "$device" --read-reservation | grep 'Key=0xb$'
    done
    refused 'Reservation Conflict' scsi_write "$one" fenced
    scsi_holds "$one" survivor
    scsi_write "$other" survivor
}

# scsi_kernel_reserves DISK HOST: the kernel's own interface, IOC_PR_REGISTER and IOC_PR_CLEAR.
scsi_kernel_reserves() {
    local device
    device=$(scsi_path "$1" "$2")
    scsi_eventually sg_raw "$device" "${TEST_UNIT_READY[@]}"
    scsi_ioctl "$device" 401870c8 0 12 0
    same c "$(scsi_keys "$device")"
    scsi_ioctl "$device" 401070cd 12 0
    same '' "$(scsi_keys "$device")"
}

# scsi_ioctl DEVICE HEXADECIMAL-REQUEST NUMBER...
scsi_ioctl() {
    perl -e 'open my $disk, "+<", shift or die $!; my $request = hex shift;
        my $result = ioctl $disk, $request, my $argument = pack "Q*", @ARGV;
        defined $result && $result == 0 or die "ioctl: $result $!\n"' "$@"
}

# scsi_registers_everywhere DISK HOST HOST: the other portal reports a key for all target ports.
scsi_registers_everywhere() {
    local one other
    one=$(scsi_path "$1" "$2") other=$(scsi_path "$1" "$3")
    scsi_persist "$one" --out --register --param-sark=d --param-alltgpt
    scsi_persist "$other" --read-full-status | grep 'All target ports bit set'
    scsi_persist "$one" --out --clear --param-rk=d
    same '' "$(scsi_keys "$other")"
}

# scsi_is_warned DISK HOST: the kernel hears of the threshold once 1% of 1 GiB is written.
scsi_is_warned() {
    local device warning='thin provisioning soft threshold'
    device=$(scsi_path "$1" "$2")
    same 0 "$(dmesg | grep -c "$warning" || true)"
    dd if=/dev/urandom of="$device" bs=1M count=12 oflag=direct status=none
    scsi_eventually bash -c "sg_raw $device ${TEST_UNIT_READY[*]}; dmesg | grep '$warning'"
}

# scsi_has_one_identity DISK HOST HOST: the serial number and the unit's designators are equal.
scsi_has_one_identity() {
    local host
    for host in "$2" "$3"; do
        sg_vpd --page=sn "$(scsi_path "$1" "$host")" > "/tmp/identity.$host"
        sg_vpd --page=di_lu "$(scsi_path "$1" "$host")" >> "/tmp/identity.$host"
    done
    grep NAA "/tmp/identity.$2"
    cmp "/tmp/identity.$2" "/tmp/identity.$3"
}

# scsi_is_hidden DISK HOST: discovery works, and does not name the disk.
scsi_is_hidden() {
    iscsiadm -m discovery -t sendtargets -o nonpersistent -p "$2" > /tmp/targets
    same 0 "$(grep -c ":$1\$" /tmp/targets || true)"
}

# scsi_dedup_bytes HOST RESULT: what became of the bytes written to deduplicating disks at a proxy.
scsi_dedup_bytes() {
    curl --silent --fail --oauth2-bearer "$(< /tmp/token)" "http://$1:7480/metrics" |
        sed -n "s/^hedgerow_dedup_written_bytes_total{.*result=\"$2\".*} //p"
}

# scsi_copies_by_reference SOURCE DESTINATION HOST: a copy of 4 MiB stores nothing.
scsi_copies_by_reference() {
    local source destination
    source=$(scsi_path "$1" "$3") destination=$(scsi_path "$2" "$3")
    head -c 4M /dev/urandom > /tmp/data
    dd if=/tmp/data of="$source" bs=1M oflag=direct status=none
    same $((4 << 20)) "$(scsi_dedup_bytes "$3" stored)"
    sg_xcopy if="$source" of="$destination" bs=4096 count=1024
    same $((4 << 20)) "$(scsi_dedup_bytes "$3" stored)"
    same $((4 << 20)) "$(scsi_dedup_bytes "$3" referenced)"
    dd if="$destination" bs=1M count=4 iflag=direct status=none | cmp - /tmp/data
}

# scsi_is_gone DISK HOST
scsi_is_gone() {
    scsi_eventually refused 'Logical unit not supported' \
        sg_raw "$(scsi_path "$1" "$2")" "${TEST_UNIT_READY[@]}"
}

# scsi_make_ext4 DISK HOST: a new file system, mounted at /mnt.
scsi_make_ext4() {
    mkfs.ext4 -q -E nodiscard -J size=16 "$(scsi_path "$1" "$2")"
    mount -o noinit_itable "$(scsi_path "$1" "$2")" /mnt
}

# scsi_checksums: of every file below /mnt.
scsi_checksums() {
    (cd /mnt && find . -type f -exec md5sum {} + | sort)
}

# scsi_add_files EDITION: writes new files, overwrites one, and notes what /mnt then has.
scsi_add_files() {
    cp -r /etc "/mnt/$1"
    head -c 4M /dev/urandom > /mnt/noise
    sync -f /mnt
    scsi_checksums > "/tmp/$1.sums"
}

# scsi_abandon DISK: gives up the mount and the sessions of a disk that is gone.
scsi_abandon() {
    umount /mnt
    iscsiadm -m node -T "iqn.2026-11.io.hedgerow:$1" --logout > /dev/null
}

# scsi_is_barred DISK HOST
scsi_is_barred() {
    scsi_eventually refused 'authorization failure' \
        iscsiadm -m node -T "iqn.2026-11.io.hedgerow:$1" -p "$2" --login
}

# scsi_has_files DISK HOST EDITION: the mount replays the journal, which e2fsck -n would skip.
scsi_has_files() {
    mount -o noinit_itable "$(scsi_path "$1" "$2")" /mnt
    scsi_checksums | diff "/tmp/$3.sums" -
    umount /mnt
    e2fsck -f -n "$(scsi_path "$1" "$2")"
}

# scsi_map DISK HOST: the multipath device of a disk.
scsi_map() {
    echo "/dev/mapper/$(udevadm info --query=property --property=ID_SERIAL --value "$(scsi_path "$1" "$2")")"
}

# scsi_start_multipath HOST DISK...: without a configuration file, the daemon takes listed disks.
scsi_start_multipath() {
    local disk
    test ! -e /etc/multipath.conf
    modprobe -a dm_multipath dm_service_time scsi_dh_alua
    udevadm settle
    for disk in "${@:2}"; do
        multipath -a "$(realpath "$(scsi_path "$disk" "$1")")"
    done
    multipathd
    for disk in "${@:2}"; do
        scsi_eventually test -b "$(scsi_map "$disk" "$1")"
        ln -s "$(scsi_map "$disk" "$1")" "/tmp/$disk.map"
    done
}

# scsi_has_paths COUNT: the kernel and the path checker call so many paths usable.
scsi_has_paths() {
    same "$1" "$(multipath -ll | grep -c 'active \(ready\|ghost\) *running')"
}

# scsi_start_load DISK [FIRST]: writes and reads one block after the other, until the first error.
scsi_start_load() {
    echo "${2:-0}" > "/tmp/$1.count"
    (
        trap 'echo $? > "/tmp/$1.ended"' EXIT
        local number=${2:-0}
        while [ ! -e /tmp/stop ]; do
            scsi_block $number | dd of="/tmp/$1.map" bs=512 seek=$number oflag=direct status=none
            dd if="/tmp/$1.map" bs=512 skip=$number count=1 iflag=direct status=none |
                cmp - <(scsi_block $number)
            number=$((number + 1))
            echo $number > "/tmp/$1.next"
            mv "/tmp/$1.next" "/tmp/$1.count"
            sleep 0.5
        done
    ) > "/tmp/$1.log" 2>&1 &
}

# scsi_has_reached DISK COUNT: the load has come so far, or has ended.
scsi_has_reached() {
    [ -e "/tmp/$1.ended" ] || [ "$(< "/tmp/$1.count")" -ge "$2" ]
}

# scsi_await_load DISK: three more blocks are written and read.
scsi_await_load() {
    scsi_eventually scsi_has_reached "$1" $(($(< "/tmp/$1.count") + 3))
    [ ! -e "/tmp/$1.ended" ] || { cat "/tmp/$1.log"; multipath -ll; return 1; }
}

# scsi_check_load DISK [FIRST]: stops the load, and reads all that it wrote.
scsi_check_load() {
    touch /tmp/stop
    scsi_eventually test -s "/tmp/$1.ended"
    same 0 "$(< "/tmp/$1.ended")"
    scsi_holds_blocks "$1" "${2:-0}" "$(< "/tmp/$1.count")"
}

# scsi_holds_blocks DISK FIRST END: a load has written the blocks from FIRST until before END.
scsi_holds_blocks() {
    local number
    for ((number = $2; number < $3; number++)); do scsi_block $number; done > /tmp/written
    dd if="/tmp/$1.map" bs=512 skip="$2" count=$(($3 - $2)) iflag=direct status=none |
        cmp - /tmp/written
}

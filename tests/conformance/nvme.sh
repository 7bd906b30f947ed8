# The guest's steps of the NVMe jobs. A step fails at its first failing command.
# /tmp/DISK is a link to the block device of a connected disk, and /tmp/DISK.nqn has its NQN.

# nvme_start HOST-NQN
nvme_start() {
    # On a busy host the kernel can misjudge the TSC's rate, and keep-alives then time out.
    echo hpet > /sys/devices/system/clocksource/clocksource0/current_clocksource
    modprobe nvme_tcp
    start_udev
    echo "$1" > /etc/nvme/hostnqn
}

# nvme_until COMMAND...: repeats the command until it succeeds, for a minute.
nvme_until() {
    local end=$((SECONDS + 60))
    while ((SECONDS < end)); do
        "$@" > /dev/null 2>&1 && return
        sleep 0.5
    done
    "$@"
}

# nvme_name DISK NQN: the NQN ends with the identity after which udev names the device.
nvme_name() {
    echo "$2" > "/tmp/$1.nqn"
    ln -sfn "/dev/disk/by-id/nvme-eui.${2##*:}" "/tmp/$1"
}

# nvme_paths DISK: a line for each controller, with its name, host, state and ANA state.
nvme_paths() {
    local controller address ana
    for controller in /sys/class/nvme/nvme*; do
        [ -e "$controller" ] || continue
        [ "$(< "$controller/subsysnqn")" = "$(< "/tmp/$1.nqn")" ] || continue
        address=$(< "$controller/address") ana=("$controller"/nvme*n1/ana_state)
        address=${address#traddr=}
        [ -e "$ana" ] && ana=$(< "$ana") || ana=none
        echo "${controller##*/} ${address%%,*} $(< "$controller/state") $ana"
    done
}

# nvme_controller DISK PATTERN: the devices of the controllers whose line has the pattern.
nvme_controller() {
    nvme_paths "$1" | awk "/$2/ { print \"/dev/\" \$1 }"
}

# nvme_has_paths DISK COUNT [HOLDER]: so many paths are live, and only one is optimized.
nvme_has_paths() {
    local paths
    paths=$(nvme_paths "$1")
    echo "$paths"
    [ "$(grep -c "${3:-} live optimized" <<< "$paths")" = 1 ] &&
        [ "$(grep -c 'live inaccessible' <<< "$paths")" = $(($2 - 1)) ] && [ -b "/tmp/$1" ]
}

# nvme_give ATTRIBUTE FILE: every controller gets the secret in the file.
nvme_give() {
    local attribute
    for attribute in /sys/class/nvme/*/"$1"; do
        printf %s "$(< "$2")" > "$attribute"
    done
}

# nvme_is_denied COUNT: so many controllers have each been refused three times for their secret.
nvme_is_denied() {
    same "$1" "$(dmesg | grep -o 'nvme[0-9]*: qid 0 failed to receive success1, nvme status 21$' |
        sort | uniq -c | awk '$1 >= 3' | wc -l)"
}

# nvme_keeps_retrying DISK COUNT: so many of three paths are refused, and none is given up.
nvme_keeps_retrying() {
    dmesg --clear
    nvme_until nvme_is_denied "$2"
    same "3 $((3 - $2))" "$(nvme_paths "$1" | awk '/ live / { n++ } END { print NR, n + 0 }')"
}

# nvme_disconnect DISK [HOST]
nvme_disconnect() {
    if [ $# = 1 ]; then
        udevadm settle
        nvme disconnect --nqn "$(< "/tmp/$1.nqn")"
        same '' "$(nvme_paths "$1")"
    else
        nvme disconnect --device "$(nvme_controller "$1" " $2 ")"
    fi
}

# nvme_is_quiet: the kernel has logged no warning or error about NVMe or a file system, but for
# its remarks on an option of the printed commands, on `nvme list` asking for a UUID, and on a resize.
nvme_is_quiet() {
    printf '%s\n' 'reconnect forever' 'No UUID available' >> /tmp/remarks
    dmesg --level=emerg,alert,crit,err,warn > /tmp/warnings
    same '' "$(grep -iE 'nvme|I/O error|ext4|xfs' /tmp/warnings | grep -vFf /tmp/remarks || :)"
}

# nvme_discovers PORT HOST WANTED [OPTION...]: the log has just these sorted DISK@HOST:PORT.
nvme_discovers() {
    nvme discover --transport tcp --traddr "$2" --trsvcid "$1" -o json "${@:4}" > /tmp/log.json
    same "$3" "$(jq -r '[.records[] | select(.subtype == "nvme subsystem")
        | "\(.subnqn | split(":")[1])@\(.traddr):\(.trsvcid)"] | sort | join(" ")' /tmp/log.json)"
}

# nvme_describes DISK BYTES: what nvme-cli reads from each controller of a disk with three paths.
nvme_describes() {
    local nqn controller state
    nqn=$(< "/tmp/$1.nqn")
    while read -r controller _ _ state; do
        # The admin queue, and an I/O queue for each CPU.
        same 3 "$(< "/sys/class/nvme/$controller/queue_count")"
        same 600 "$(< "/sys/class/nvme/$controller/fast_io_fail_tmo")"
        controller=/dev/$controller
        same "Hedgerow $nqn" "$(nvme id-ctrl "$controller" -o json | jq -r '.mn, .subnqn' | xargs)"
        same "$(($2 / 512)) ${nqn##*:}" \
            "$(nvme id-ns "$controller" -n 1 -o json | jq -r '.nsze, .nguid' | xargs)"
        same 0 "$(nvme smart-log "$controller" -o json | jq .critical_warning)"
        same "$state" "$(nvme ana-log "$controller" | sed -n 's/^state\s*:\s*//p')"
    done < <(nvme_paths "$1")
    nvme list-subsys "$(realpath "/tmp/$1")" | tee /tmp/subsystem
    same 3 "$(grep -cE 'tcp .* live (optimized|inaccessible)' /tmp/subsystem)"
    nvme list | grep Hedgerow
    nvme flush "$(realpath "/tmp/$1")"
}

# nvme_put DISK: writes 4 MiB of new data to its start, and keeps a copy.
nvme_put() {
    head -c 4M /dev/urandom > "/tmp/$1.data"
    dd if="/tmp/$1.data" of="/tmp/$1" bs=1M oflag=direct conv=nocreat status=none
}

# nvme_holds DISK: it reads as that copy.
nvme_holds() {
    dd if="/tmp/$1" bs=1M count=4 iflag=direct status=none | cmp - "/tmp/$1.data"
}

# nvme_fio OPTION...: a process on each CPU, and so on each queue. An error fails it.
nvme_fio() {
    fio --ioengine=libaio --direct=1 --rw=randwrite --verify=crc32c --verify_fatal=1 \
        --verify_state_save=0 --numjobs=2 --cpus_allowed=0,1 --cpus_allowed_policy=split \
        --group_reporting --eta=never "$@" > /tmp/fio.out || { cat /tmp/fio.out; return 1; }
    grep -E '^ *(READ|WRITE):' /tmp/fio.out
}

# nvme_verify DISK BLOCK-BYTES: requests within a capsule, beyond it, and beyond one transfer.
nvme_verify() {
    same "$2" "$(blockdev --getss "/tmp/$1")"
    nvme_fio --filename="/tmp/$1" --offset_increment=16M --stonewall \
        --name=small --size=2M --bs=4k --iodepth=32 \
        --name=mixed --offset=32M --size=4M --bsrange="$2-128k" --iodepth=16 \
        --name=large --offset=64M --size=16M --bsrange=256k-4M --iodepth=4
}

# nvme_zeroes DISK BLOCK-BYTES: Deallocate and Write Zeroes clear their blocks and no others.
nvme_zeroes() {
    local device start=$((3 * $2)) length=$((1024 * 1024 + $2)) zero
    device=$(realpath "/tmp/$1")
    # Otherwise the kernel would send the zeros as data.
    test "$(< "/sys/block/${device##*/}/queue/write_zeroes_max_bytes")" -gt 0
    for zero in '' --zeroout; do
        nvme_put "$1"
        blkdiscard --force $zero --offset $start --length $length "$device" 2> /dev/null
        fallocate --punch-hole --offset $start --length $length "/tmp/$1.data"
        nvme_holds "$1"
    done
    blkdiscard --force "$device" 2> /dev/null
    head -c 4M /dev/zero > "/tmp/$1.data"
    nvme_holds "$1"
}

# nvme_make_file_system DISK TYPE: mounts it at /mnt, with files to keep, to trim and to load.
nvme_make_file_system() {
    "mkfs.$2" -q "/tmp/$1"
    mount "/tmp/$1" /mnt
    head -c 4M /dev/urandom | tee /tmp/kept > /mnt/kept
    head -c 16M /dev/urandom > /mnt/trimmed
    fallocate --length 32M /mnt/load
    sync -f /mnt
}

# nvme_trim: ext4 and XFS trim only blocks whose release is in the journal.
nvme_trim() {
    rm /mnt/trimmed
    fsfreeze --freeze /mnt
    fsfreeze --unfreeze /mnt
    fstrim --verbose /mnt
}

# nvme_has_size DISK BYTES
nvme_has_size() {
    same "$2" "$(blockdev --getsize64 "/tmp/$1")"
}

# nvme_grow DISK TYPE: the mounted file system takes most of its device.
nvme_grow() {
    # If an inaccessible path learns the new size first, I/O waits until the optimized one has too.
    dmesg | grep 'no usable path - requeuing' | tail -1 >> /tmp/remarks || :
    case $2 in
        ext4) resize2fs "$(realpath "/tmp/$1")" ;;
        xfs) xfs_growfs /mnt | tail -n 1 ;;
    esac
    test "$(findmnt -bno SIZE /mnt)" -gt $(($(blockdev --getsize64 "/tmp/$1") * 9 / 10))
}

# nvme_check_file_system DISK TYPE [OPTIONS]: a new mount has the kept file, and fsck passes.
nvme_check_file_system() {
    mkdir -p /media/check
    mount ${3:+-o "$3"} "/tmp/$1" /media/check
    cmp /tmp/kept /media/check/kept
    umount /media/check
    case $2 in
        ext4) e2fsck -fn "/tmp/$1" ;;
        xfs) xfs_repair -n "/tmp/$1" ;;
    esac > /tmp/fsck.out 2>&1 || { cat /tmp/fsck.out; return 1; }
}

# nvme_is_read_only DISK: the kernel knows it, and the node refuses a write that passes the kernel.
nvme_is_read_only() {
    same 1 "$(blockdev --getro "/tmp/$1")"
    refused 'Write Protected' nvme write-zeroes "$(realpath "/tmp/$1")" -s 0 -c 0
}

# nvme_deep_queue DISK [OPTION]: 320 writes, of which as many wait at once as the queues hold.
nvme_deep_queue() {
    nvme_fio --name=deep --filename="/tmp/$1" --bs=4k --iodepth=128 --size=16M --io_size=640k \
        --offset_increment=16M "${@:2}"
}

# nvme_start_load FILE: a verifying fio and nvme_writer.py use its first 32 MiB.
nvme_start_load() {
    rm -f /tmp/stop /tmp/*.ended /tmp/rounds /tmp/fio.log
    (
        trap 'echo $? > /tmp/fio.ended' EXIT
        nvme_fio --name=load --filename="$1" --offset=1M --size=15M --offset_increment=15M \
            --bs=32k --iodepth=4 --rate_iops=4 --loops=100000 --verify_backlog=16 \
            --trigger-file=/tmp/fio.stop --exec_prerun='touch /tmp/fio.began'
    ) > /tmp/fio.log 2>&1 &
    (
        trap 'echo $? > /tmp/writer.ended' EXIT
        python3 /job/nvme_writer.py "$1" >> /tmp/rounds
    ) 2> /tmp/writer.log > /dev/null &
    nvme_until rm /tmp/fio.began
    nvme_await_load
    : > /tmp/rounds
}

# nvme_has_rounds COUNT: the writer has come so far, or has ended.
nvme_has_rounds() {
    local rounds
    mapfile rounds < /tmp/rounds
    [ -e /tmp/writer.ended ] || [ ${#rounds[@]} -ge "$1" ]
}

# nvme_await_load: the writer checks each of its blocks again, and no program has failed.
nvme_await_load() {
    nvme_until nvme_has_rounds $(($(wc -l < /tmp/rounds) + 9))
    [ ! -e /tmp/writer.ended ] && [ ! -e /tmp/fio.ended ] ||
        { cat /tmp/{fio,writer}.log; return 1; }
}

# nvme_pause EVENT: once I/O goes on, prints the writer's longest round since the last call.
nvme_pause() {
    nvme_await_load
    sort -n /tmp/rounds | tail -n 1 |
        awk -v event="$1" '{ printf "longest pause, %s: %.1f s\n", event, $1 / 1000 }' |
        tee -a /tmp/pauses
    : > /tmp/rounds
}

# nvme_longest_pauses: the longest of each kind of event.
nvme_longest_pauses() {
    sort -t : -k 1,1 -k 2,2nr /tmp/pauses | awk -F : '!seen[$1]++'
}

nvme_load_has_ended() {
    [ -s /tmp/fio.ended ] && [ -s /tmp/writer.ended ]
}

# nvme_stop_load: neither program has seen an error.
nvme_stop_load() {
    nvme_await_load
    touch /tmp/stop /tmp/fio.stop
    nvme_until nvme_load_has_ended
    cat /tmp/{fio,writer}.log
    same '0 0' "$(cat /tmp/{fio,writer}.ended | xargs)"
    # fio has read data back. Its line READ is left out if it counts no time for that.
    grep 'issued rwts: total=[1-9]' /tmp/fio.out
}

# nvme_load_fails: both programs get an error instead of hanging.
nvme_load_fails() {
    nvme_until nvme_load_has_ended
    grep -m 1 'io_u error' /tmp/fio.log
    grep OSError /tmp/writer.log
}

# The guests' steps of the jobs `scsi-steering` and `scsi-two-hosts`, beside those in scsi.sh.

# two_hosts_become_second: leaves the addresses with which every guest boots to the other guest.
two_hosts_become_second() {
    ip address flush dev eth0
    ip link set eth0 down
    ip link set eth0 address 52:54:00:12:34:57
    ip address add 10.0.2.16/24 dev eth0
    ip link set eth0 up
}

# two_hosts_uses DISK HOST: the load's writes go through the session with that host.
two_hosts_uses() {
    local statistics before
    statistics=/sys/block/$(basename "$(realpath "$(scsi_path "$1" "$2")")")/stat
    before=$(awk '{print $5}' "$statistics")
    scsi_await_load "$1"
    [ "$(awk '{print $5}' "$statistics")" -gt "$before" ] || { multipath -ll; return 1; }
}

# two_hosts_publish DISK FIRST: writes how far the load has come, into the block before its first.
two_hosts_publish() {
    scsi_block "$(< "/tmp/$1.count")" > /tmp/published
    dd if=/tmp/published of="/tmp/$1.map" bs=512 seek=$(($2 - 1)) oflag=direct status=none
}

# two_hosts_check DISK FIRST: all blocks that the other guest has published are there, and they are
# no fewer than at the last check.
two_hosts_check() {
    local end
    end=$(dd if="/tmp/$1.map" bs=512 skip=$(($2 - 1)) count=1 iflag=direct status=none | xargs)
    [ "$end" -ge "$(cat "/tmp/$1.checked" 2> /dev/null || echo $(($2 + 1)))" ]
    echo "$end" > "/tmp/$1.checked"
    scsi_holds_blocks "$1" "$2" "$end"
}

# two_hosts_register KEY DISK HOST...: a registration belongs to one path, so each path gets one.
two_hosts_register() {
    local host
    for host in "${@:3}"; do
        scsi_persist "$(scsi_path "$2" "$host")" --out --register --param-sark="$1" --param-aptpl
    done
}

# two_hosts_reserve KEY DISK HOST...: only registered hosts may write.
two_hosts_reserve() {
    scsi_persist "$(scsi_path "$2" "$3")" --out --reserve --param-rk="$1" --prout-type=5
}

# two_hosts_preempt KEY VICTIM DISK HOST HOST HOST: all registrations are still there, and the
# victim loses its own.
two_hosts_preempt() {
    local device
    device=$(scsi_path "$3" "$4")
    same "$(printf '%s\n' "$1" "$1" "$1" "$2" "$2" "$2" | sort | xargs)" "$(scsi_keys "$device")"
    scsi_persist "$device" --out --preempt-abort --param-rk="$1" --param-sark="$2" --prout-type=5
    same "$1 $1 $1" "$(scsi_keys "$device")"
}

# two_hosts_cannot_write DISK HOST...: through any path.
two_hosts_cannot_write() {
    local host
    for host in "${@:2}"; do
        refused 'Reservation Conflict' scsi_write "$(scsi_path "$1" "$host")" fenced
    done
}

# The guest's steps of the jobs `migration*`, beside those of the load in scsi.sh.

# migration_device DISK: the virtio disk with that serial number.
migration_device() {
    local serial
    serial=$(grep -lx "$1" /sys/block/vd*/serial)
    echo "/dev/$(basename "$(dirname "$serial")")"
}

# migration_start_load DISK
migration_start_load() {
    ln -s "$(migration_device "$1")" "/tmp/$1.map"
    scsi_start_load "$1"
}

# migration_measure DISK NAME: saves the rate of random writes of 4 KiB at depth 1 as NAME.
migration_measure() {
    fio --name=rate --filename="$(migration_device "$1")" --direct=1 --rw=randwrite --bs=4k \
        --offset=512m --size=64m --time_based --ramp_time=2 --runtime=8 \
        --clocksource=clock_gettime --output-format=json --output=/tmp/rate.json
    jq '.jobs[0].write.iops | round' /tmp/rate.json > "/tmp/rate.$2"
}

# migration_print_rates: those saved as `before` and `after`.
migration_print_rates() {
    echo "writes a second: $(< /tmp/rate.before) before the migrations, $(< /tmp/rate.after) after"
}

# migration_start_fio DISK: a verifying writer that is fast enough to keep the write log open.
migration_start_fio() {
    fio --name=load --thread --filename="$(migration_device "$1")" --direct=1 --rw=randwrite \
        --bs=4k --offset=256m --size=256m --rate_iops=,20 --verify=crc32c --verify_backlog=32 \
        --verify_fatal=1 --verify_state_save=0 --clocksource=clock_gettime \
        --output-format=json --output=/tmp/fio.json > /tmp/fio.log 2>&1 &
    echo $! > /tmp/fio.pid
}

# migration_check_fio: stops the writer, which has run until now and has seen no error.
migration_check_fio() {
    kill "$(< /tmp/fio.pid)" || { cat /tmp/fio.log; return 1; }
    scsi_eventually grep -qx '}' /tmp/fio.json
    cat /tmp/fio.log
    sed -n '/^{$/,/^}$/p' /tmp/fio.json | jq -e '.jobs[0] | .error == 0 and .read.total_ios > 0'
}

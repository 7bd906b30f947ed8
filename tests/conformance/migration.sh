# The guest's steps of the job `migration`, beside those of the load in scsi.sh.

# migration_start_load DISK: the load, on the virtio disk with that serial number.
migration_start_load() {
    local serial
    serial=$(grep -lx "$1" /sys/block/vd*/serial)
    ln -s "/dev/$(basename "$(dirname "$serial")")" "/tmp/$1.map"
    scsi_start_load "$1"
}

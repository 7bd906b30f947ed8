# Process 1 of the guest. It sets the machine up, and then runs one line of the console after the
# other, with the functions of ../*.sh. The host waits for the lines that begin with "guest:".
export PATH=/job/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C
# The initrd has mounted /dev, /proc, /run and /sys.
mount -t tmpfs tmp /tmp
ln -sfn /proc/self/fd /dev/fd
hostname guest
modprobe virtio_rng
ip link set lo up
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
stty -echo

# Starts udev, which loads SCSI drivers and makes /dev/disk/by-path.
start_udev() {
    /lib/systemd/systemd-udevd --daemon 2> /dev/null
}

# start_iscsid [IQN]: starts udev and the initiator's daemon.
start_iscsid() {
    modprobe -a iscsi_tcp sd_mod sg
    start_udev
    mkdir -p /run/lock/iscsi
    echo "InitiatorName=${1:-iqn.2026-01.test:guest}" > /etc/iscsi/initiatorname.iscsi
    iscsid
}

for steps in /job/*.sh; do
    source "$steps"
done
cd /job
echo "guest: ready Linux $(uname -r)"
while read -r line; do
    (
        set -Eeuo pipefail
        trap 'echo "failed: $BASH_COMMAND" >&2' ERR
        eval "$line"
    ) < /dev/null
    status=$?
    [ $status = 0 ] || dmesg | tail -n 10
    echo "guest: exit $status"
done

# The guest's steps of the job `runbooks`.

runbook_prepare() {
    ip address add 10.0.0.1/32 dev lo
    modprobe loop
    accounts.sh
    # The guest's systemd believes that it runs in a container, where it would skip this unit.
    mkdir -p /etc/systemd/system/multipathd.service.d
    printf '[Unit]\nConditionVirtualization=\n' > /etc/systemd/system/multipathd.service.d/guest.conf
    ln -s /job/*.deb ~ann
}

# runbook_plug_in DEVICE: a sparse file system, for a pool of 100 GiB that stays nearly empty.
runbook_plug_in() {
    local image
    image=$(mktemp /var/tmp/drive.XXXXXX)
    truncate -s 120G "$image"
    mke2fs -q -t ext4 -T largefile4 -J size=16 -E lazy_itable_init,lazy_journal_init "$image"
    ln -sf "$(losetup --find --show "$image")" "$1"
}

# runbook_follow COMMAND: as the administrator, whose variables last from one command to the next.
# A cluster of one server keeps one copy.
runbook_follow() {
    nsenter -t "$(< /tmp/systemd.pid)" -p -m runuser -u ann -- bash -aeo pipefail -c "
        cd; [ ! -f exported ] || . ./exported
        ${1/disk create/disk create --replication-factor 1}
        export -p | grep -v '^declare -[a-z]*r' > ~/exported" < /dev/null 2>&1 | cat ||
        { package_inside 'journalctl -n 20 --no-pager | cat'; return 1; }
}

# The manual's host has the address 10.0.0.9.
runbook_become_host() {
    ip address add 10.0.0.9/32 dev lo
    ip route replace local 10.0.0.1 dev lo src 10.0.0.9 table local
    modprobe -a dm_multipath dm_service_time scsi_dh_alua
    start_iscsid
}

runbook_check_mount() {
    package_inside 'same ext4 "$(findmnt -no FSTYPE /mnt)"; cp /etc/hosts /mnt; umount /mnt'
    package_inside 'multipath -F'
    iscsiadm -m node --logout
    ip route replace local 10.0.0.1 dev lo src 10.0.0.1 table local
}

# The disk and the metadata each get a backup from within the unit's sandbox.
runbook_await_backups() {
    local wanted='[.schedules[] | select(.last_good)] | length == 2'
    until runbook_follow 'hedgerow backup schedule list --json' | jq -e "$wanted"; do sleep 10; done
}

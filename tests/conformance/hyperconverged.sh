# The guest's steps of the job `hyperconverged`. A boot is a new systemd in a namespace of its own.

# server_install SEED: the package, a node, and the manual's units.
server_install() {
    dpkg -i /job/hedgerow.deb | cat
    cat > /etc/hedgerow/node.toml <<END
name = "node-4"
data_directory = "/var/lib/hedgerow"
listen = "10.0.2.15:7100"
seeds = ["$1"]
roles = ["hblock", "proxy"]

[[pool]]
directory = "pool-0"
capacity = "4GiB"

[nbd]
listen = "10.0.2.15:10809"

[tls]
mode = "off"
END
    systemctl enable --quiet hedgerow hedgerow-wait-online
    # With Debian's own units of libvirt, open-iscsi, NFS and Docker, no start has to be dropped.
    # That holds with a pool on a network mount too.
    local options
    for options in nofail nofail,_netdev; do
        printf '%s\n' "/dev/vdz /var/lib/hedgerow/pool-1 xfs $options" \
            '10.0.2.15:/files /mnt/files nfs nofail' > /tmp/fstab
        SYSTEMD_FSTAB=/tmp/fstab systemd-analyze verify --man=no --generators multi-user.target \
            hedgerow-{wait-online,shutdown}.service > /tmp/verify 2>&1 || true
        same '' "$(grep -iE 'cycle|hedgerow' /tmp/verify || true)"
    done

    # Each boot reads what the last shutdown wrote.
    cat > /etc/systemd/system/libvirt-guests.service <<'END'
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -ec 'qemu-io -f raw -c "read -P $(cat /root/boots) 0 64k" nbd://10.0.2.15/vm; touch /root/running'
ExecStop=sh -ec 'sleep 5; n=$(($(cat /root/boots) + 1)); qemu-io -f raw -c "write -P $$n 0 64k" nbd://10.0.2.15/vm; echo $$n > /root/boots; rm /root/running'
TimeoutSec=300
END
    echo 0 > /root/boots
    # The order of these units is the test's, and the others would take minutes to start.
    printf '[Unit]\nWants=%s\n' \
        'libvirt-guests.service hedgerow.service hedgerow-wait-online.service hedgerow-shutdown.service' \
        > /etc/systemd/system/server.target
    mkdir -p /etc/systemd/system/hedgerow-.service.d
    printf '[Service]\nStandardOutput=append:/root/hooks.log\n' \
        > /etc/systemd/system/hedgerow-.service.d/log.conf
}

server_boot() {
    : > /root/hooks.log
    rm -rf /run/systemd/{private,units}
    package_start_systemd
    package_inside 'systemctl start --no-block server.target'
}

# server_await_log PATTERN
server_await_log() {
    VOLUMES_PATIENCE=400 volumes_until grep "$1" /root/hooks.log || { cat /root/hooks.log; false; }
}

server_await_guest() {
    server_await_log 'the cluster serves'
    volumes_until test -e /root/running || package_inside false
}

server_has_no_guest() {
    package_inside 'same inactive "$(systemctl show -P ActiveState libvirt-guests)"'
}

server_power_off() {
    package_inside 'systemctl poweroff --no-block'
}

# server_await_off PATTERN: the guest has made its last write, and the hook has logged that.
server_await_off() {
    server_await_log "$1"
    volumes_until test ! -e "/proc/$(< /tmp/systemd.pid)/exe"
    test ! -e /root/running
}

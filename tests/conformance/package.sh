# The guest's steps of the job `package`.

# Starts systemd as process 1 of a namespace, with no services but its journal.
package_start_systemd() {
    mkdir -p /run/systemd/system
    printf '[Unit]\nDefaultDependencies=no\n' | tee /run/systemd/system/{sysinit,basic}.target
    printf 'Wants=systemd-journald.service\n' >> /run/systemd/system/basic.target
    for target in sysinit basic; do
        mount -t tmpfs none "/lib/systemd/system/$target.target.wants" 2> /dev/null || true
    done
    container=test unshare --pid --fork --mount-proc \
        /lib/systemd/systemd --system --unit=basic.target &> /tmp/systemd.log &
    until [ -S /run/systemd/private ]; do sleep 1; done
    pgrep -P $! > /tmp/systemd.pid
}

# package_inside FUNCTION: runs it in that namespace.
package_inside() {
    nsenter -t "$(< /tmp/systemd.pid)" -p -m bash -Eeuo pipefail -c "
        trap 'echo failed: \$BASH_COMMAND; journalctl -n 20 --no-pager | cat' ERR
        source /job/nfs.sh; source /job/package.sh; $1"
}

package_install() {
    dpkg -i /job/hedgerow.deb
    same "hedgerow hedgerow" "$(stat -c %U /etc/hedgerow /var/lib/hedgerow | xargs)"
    systemd-analyze verify --man=no hedgerow.service
    # Of 100, where a unit without a sandbox has about 90.
    systemd-analyze security --threshold=20 hedgerow.service | tail -n 1
    refused "Assertion failed" systemctl start hedgerow
}

package_wait() {
    until hedgerow status --connect 127.0.0.1:7100 > /dev/null 2>&1; do
        [ $SECONDS -lt 400 ]
        sleep 2
    done
}

package_serve() {
    runuser -u hedgerow -- hedgerow cluster init --listen 127.0.0.1 --nbd 127.0.0.1 \
        --nfs 127.0.0.1 --pool pool-0:2GiB > /dev/null
    systemctl enable --now hedgerow
    package_wait
    hedgerow disk create db 1GiB --replication-factor 1 --connect 127.0.0.1:7100
    qemu-io -f raw -c 'write -P 7 0 1M' nbd://127.0.0.1/db
    rpcinfo -p 127.0.0.1 | grep -w nfs
    same hedgerow "$(ps -o user= -p "$(systemctl show -P MainPID hedgerow)")"
}

# systemd restarts a killed node, and installing the package again does not.
package_restart() {
    local pid
    systemctl kill -s KILL hedgerow
    package_wait
    same 1 "$(systemctl show -P NRestarts hedgerow)"
    qemu-io -f raw -c 'read -P 7 0 1M' nbd://127.0.0.1/db
    pid=$(systemctl show -P MainPID hedgerow)
    dpkg -i /job/hedgerow.deb
    same "$pid" "$(systemctl show -P MainPID hedgerow)"
}

package_purge() {
    dpkg --purge hedgerow
    same "" "$(pgrep -x hedgerow || true)"
    [ ! -e /usr/bin/hedgerow ]
    ls /etc/hedgerow/node.toml /var/lib/hedgerow/tls/authority.pem
}

# The guest's steps of the job `package`.

# Starts systemd as process 1 of a namespace, with no services but its journal.
package_start_systemd() {
    mkdir -p /run/systemd/system
    printf '[Unit]\nDefaultDependencies=no\n' | tee /run/systemd/system/{sysinit,basic}.target > /dev/null
    printf 'Wants=systemd-journald.service\n' >> /run/systemd/system/basic.target
    for target in sysinit basic; do
        mount -t tmpfs none "/lib/systemd/system/$target.target.wants" 2> /dev/null || true
    done
    # On a server systemd shares the mounts itself, so that a unit sees a drive that is mounted later.
    container=test unshare --pid --fork --mount-proc --propagation shared \
        /lib/systemd/systemd --system --show-status=no --unit=basic.target &> /tmp/systemd.log &
    timeout 300 sh -c 'until [ -S /run/systemd/private ]; do sleep 1; done'
    pgrep -P $! > /tmp/systemd.pid
}

# package_inside FUNCTION: runs it in that namespace.
package_inside() {
    nsenter -t "$(< /tmp/systemd.pid)" -p -m bash -Eeuo pipefail -c "
        trap 'echo failed: \$BASH_COMMAND; journalctl -n 20 --no-pager | cat' ERR
        source /job/nfs.sh; source /job/package.sh; $1"
}

package_install() {
    dpkg -i /job/hedgerow.deb | cat
    same "hedgerow hedgerow" "$(stat -c %U /etc/hedgerow /var/lib/hedgerow | xargs)"
    systemd-analyze verify --man=no hedgerow.service
    # Of 100, where a unit without a sandbox has about 90.
    systemd-analyze security --threshold=20 hedgerow.service | tail -n 1
    refused "Assertion failed" systemctl start hedgerow
}

package_start() {
    runuser -u hedgerow -- hedgerow cluster init --listen 10.0.2.15 --nbd 10.0.2.15 \
        --nfs 10.0.2.15 --pool pool-0:2GiB > /dev/null
    # Under emulation a TLS handshake can take longer than a command waits.
    sed -i 's/^mode = .*/mode = "permissive"/' /etc/hedgerow/node.toml
    systemctl enable --now hedgerow
}

package_kill() {
    same hedgerow "$(ps -o user= -p "$(systemctl show -P MainPID hedgerow)")"
    ss -Hltn 'sport = 111' | grep LISTEN
    systemctl kill -s KILL hedgerow
}

# What dpkg runs around an upgrade leaves the node alone.
package_upgrade() {
    local pid
    same 1 "$(systemctl show -P NRestarts hedgerow)"
    pid=$(systemctl show -P MainPID hedgerow)
    /var/lib/dpkg/info/hedgerow.prerm upgrade
    /var/lib/dpkg/info/hedgerow.postrm upgrade
    /var/lib/dpkg/info/hedgerow.postinst configure
    same "$pid" "$(systemctl show -P MainPID hedgerow)"
}

# package_start_plugin TOKEN: sets the host up as the manual says.
package_start_plugin() {
    install -m 600 /dev/stdin /etc/hedgerow/docker.token <<< "$1"
    cat > /etc/hedgerow/docker.env <<END
HEDGEROW_API=https://10.0.2.15:7480
HEDGEROW_CA_FILE=/etc/hedgerow/ca.pem
HEDGEROW_TOKEN_FILE=/etc/hedgerow/docker.token
HEDGEROW_ALLOW_IP=10.0.2.0/24
END
    systemctl enable --now hedgerow-docker
}

package_list_volumes() {
    local reply
    reply=$(curl -sS --unix-socket /run/docker/plugins/hedgerow.sock -d '{}' http://plugin/VolumeDriver.List)
    same db "$(jq -r '.Volumes[]?.Name // .Err' <<< "$reply")"
}

# Makes the node the only member of a pair, with the manual's additions to the unit.
package_pair() {
    mkdir -p /etc/systemd/system/hedgerow.service.d
    grep -B 1 -A 2 '^AmbientCapabilities=' /usr/share/doc/hedgerow/docs/operations/install.md \
        > /etc/systemd/system/hedgerow.service.d/pair.conf
    sed -i -E 's/"10.0.2.15:(3260|10809|2049)"/"0.0.0.0:\1"/' /etc/hedgerow/node.toml
    cat >> /etc/hedgerow/node.toml <<END

[pair]
name = "front"
address = "10.0.2.50/24"
interface = "eth0"
lease_ms = 4000
END
    systemctl daemon-reload
    systemctl restart hedgerow
}

# Clients could also reach an address that was never announced, but a failure is logged.
package_announced() {
    journalctl -u hedgerow --no-pager -o cat > /tmp/node.log
    tail -n 15 /tmp/node.log
    same "" "$(grep '10.0.2.50 on eth0' /tmp/node.log || true)"
}

package_purge() {
    dpkg --purge hedgerow | cat
    same "" "$(pgrep ^hedgerow || true)"
    [ ! -e /usr/bin/hedgerow ]
    ls /etc/hedgerow/node.toml /var/lib/hedgerow/tls/authority.pem
}

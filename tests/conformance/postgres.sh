# The guest's steps of the job `postgres`, on the multipath device of the disk `postgres`.

# pg PROGRAM ARGUMENT...: runs one of PostgreSQL's programs as its user.
pg() {
    (cd /tmp && PGDATA=/mnt/data PGHOST=/tmp setpriv --reuid=postgres --regid=postgres \
        --init-groups "/usr/lib/postgresql/17/bin/$1" "${@:2}")
}

# pg_start: mounts the disk, and starts the server.
pg_start() {
    mountpoint -q /mnt || mount -o noinit_itable /tmp/postgres.map /mnt
    pg pg_ctl start --silent --timeout=300 --log=/tmp/server.log --options='-k /tmp -h ""'
}

# pg_create: a file system on the whole disk, and a database with checksums and pgbench's tables.
pg_create() {
    mkdir -p /dev/shm
    mount -t tmpfs shm /dev/shm
    mkfs.ext4 -q -T largefile4 -E nodiscard -J size=32 /tmp/postgres.map
    mount -o noinit_itable /tmp/postgres.map /mnt
    install -d -o postgres -m 700 /mnt/data
    pg initdb --data-checksums --auth=trust > /dev/null
    pg_start
    pg pgbench --initialize --quiet --scale=2
}

# pg_start_load: runs pgbench again and again, until it fails or is stopped.
pg_start_load() {
    echo 0 > /tmp/postgres.count
    (
        trap 'echo $? > /tmp/postgres.ended' EXIT
        local runs=0
        while [ ! -e /tmp/stop ]; do
            pg pgbench --no-vacuum --client=4 --transactions=50
            runs=$((runs + 1))
            echo $runs > /tmp/postgres.next
            mv /tmp/postgres.next /tmp/postgres.count
        done
    ) > /tmp/postgres.log 2>&1 &
}

# pg_is_logged HOST...: the write log of some node has acknowledged writes.
pg_is_logged() {
    local host
    for host in "$@"; do
        curl -sf -H "Authorization: Bearer $(< /tmp/token)" "http://$host:7480/metrics"
    done | grep '^hedgerow_write_log_writes_total{.*result="logged".*} [1-9]'
}

# pg_check: stops the load, and checks the database through a new mount.
pg_check() {
    touch /tmp/stop
    scsi_eventually test -s /tmp/postgres.ended
    same 0 "$(< /tmp/postgres.ended)"
    pg pg_ctl stop --silent --timeout=300
    umount /mnt
    e2fsck -fn /tmp/postgres.map
    mount -o noinit_itable /tmp/postgres.map /mnt
    pg pg_checksums --check
    pg_start
    pg pg_amcheck --install-missing --heapallindexed --parent-check postgres
    same "$(($(< /tmp/postgres.count) * 200))|t|t" "$(pg psql -Atc 'select count(*),
        sum(delta) = (select sum(abalance) from pgbench_accounts),
        sum(delta) = (select sum(bbalance) from pgbench_branches) from pgbench_history')"
}

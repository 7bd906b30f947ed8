# The guest's steps of the NFS jobs. A step fails at its first failing command.

# same WANTED FOUND
same() {
    [ "$1" = "$2" ] || { echo "expected '$1', found '$2'" >&2; return 1; }
}

# refused MESSAGE COMMAND...: the command fails with that message.
refused() {
    local said
    said=$("${@:2}" 2>&1) && { echo "not refused: ${*:2}" >&2; return 1; }
    [[ $said == *"$1"* ]] || { echo "expected '$1', found '$said'" >&2; return 1; }
}

# nfs_start_services [restarted]: what a distribution starts at boot for NFSv3. The guest's disk
# forgets every boot, so a later one has to be counted here.
nfs_start_services() {
    ! pgrep -x rpc.statd > /dev/null || return 0
    mkdir -p /run/rpcbind /run/sendsigs.omit.d
    rpcbind
    [ -z "${1:-}" ] || printf '\011\0\0\0' > /var/lib/nfs/state
    rpc.statd --no-notify
}

# nfs_mount SOURCE FOLDER VERSION [OPTIONS]
nfs_mount() {
    mkdir -p "$2"
    mount -t nfs ${4:+-o "$4"} "$1" "$2"
    same "vers=$3" "$(findmnt -no OPTIONS "$2" | tr , '\n' | grep '^vers=')"
}

# nfs_listed SERVER SHARE
nfs_listed() {
    showmount -e "$1" | grep "^/$2 "
}

# nfs_make_kinds FOLDER: every kind of file and attribute.
nfs_make_kinds() {
    cd "$1"
    mkdir -m 750 folder
    echo first > folder/file
    ln folder/file link
    ln -s folder/file symlink
    mkfifo fifo
    mknod device c 1 3
    chown 1000:2000 link
    chmod 640 link
    touch -d @1000000000.5 link
    echo bytes > $'\xff\xfe not UTF-8'
    echo old > target
    echo new > source
    mv source target
    echo far | dd of=sparse bs=1 seek=$((4 << 40)) status=none
    echo 'cut off here' > cut
    truncate -s 3 cut
    truncate -s 12 cut

    echo open > removed
    exec 3< removed
    rm removed
    same open "$(cat <&3)"
    exec 3<&-
}

# nfs_check_kinds FOLDER BYTES: what nfs_make_kinds made, in a share of that size.
nfs_check_kinds() {
    cd "$1"
    same '2 640 1000 2000 1000000000.5' "$(stat -c '%h %a %u %g %.1Y' folder/file)"
    same "$(stat -c %i link)" "$(stat -c %i folder/file)"
    same first "$(cat symlink)"
    same 'fifo' "$(stat -c %F fifo)"
    same 'character special file 1 3' "$(stat -c '%F %t %T' device)"
    same bytes "$(cat $'\xff\xfe not UTF-8')"
    same new "$(cat target)"
    same far "$(tail -c 4 sparse)"
    cmp -n 4096 -i $((1 << 40)):0 sparse /dev/zero
    cmp cut <(printf cut; head -c 9 /dev/zero)
    same 9 "$(ls -A | wc -l)"
    refused 'Directory not empty' rmdir folder
    refused 'Permission denied' setpriv --reuid 3000 --regid 3000 --clear-groups cat link
    same first "$(setpriv --reuid 3000 --regid 2000 --clear-groups cat link)"
    same "$2" "$(df -B1 --output=size . | tail -n 1 | xargs)"
}

# nfs_unpack FOLDER
nfs_unpack() {
    mkdir "$1/tree"
    tar -C "$1/tree" -xf /job/tree.tar --checkpoint=100 --checkpoint-action='echo=%T'
}

# nfs_compare FOLDER: contents, modes, owners and times, and that nothing else is there.
nfs_compare() {
    tar -C "$1/tree" -df /job/tree.tar
    diff <(tar -tf /job/tree.tar | sed 's,/$,,' | sort) <(cd "$1/tree" && find . | sort)
}

# nfs_fio FOLDER [OPTION]...: direct random writes, and buffered ones that are not aligned.
# Sizes are whole blocks: fio replaces a file that is too short, even if it is only to verify it.
nfs_fio() {
    fio --directory="$1" --verify=xxhash --verify_fatal=1 --verify_state_save=0 --randseed=1 \
        --eta=never --fallocate=none --end_fsync=1 --output=/tmp/fio.txt "${@:2}" \
        --name=direct --size=16M --rw=randwrite --bsrange=4k-128k \
        --direct=1 --ioengine=libaio --iodepth=8 \
        --name=edges --size=$((700 * 3001)) --rw=randwrite --bs=3001 \
        --direct=1 --ioengine=libaio --iodepth=8 \
        --name=buffered --size=$((160 * 100001)) --rw=write --bs=100001 ||
        { cat /tmp/fio.txt; return 1; }
    grep -E '^ +(READ|WRITE):' /tmp/fio.txt
}

# nfs_is_locked FILE
nfs_is_locked() {
    local status=0
    flock -n -E 9 "$1" true || status=$?
    same 9 $status
}

# nfs_hold FILE: locks it until the guest ends.
nfs_hold() {
    exec 3> "$1"
    flock 3
    sleep infinity > /dev/null 2>&1 &
}

# nfs_abandon FOLDER: ends the program of nfs_hold and its mount, whose server does not answer.
nfs_abandon() {
    pkill -KILL -x sleep
    sleep 2
    timeout 60 umount -c -f "$1" || umount -c -l "$1"
}

# nfs_hold_to_write FILE: locks it, and writes to it when nfs_write_held asks for that.
nfs_hold_to_write() {
    mkfifo /tmp/asked
    exec 3> "$1"
    flock 3
    (
        read -r < /tmp/asked
        dd if=/etc/hosts conv=fsync status=none >&3 && echo written || echo failed
    ) > /tmp/answer 2>&1 &
    sleep infinity > /dev/null 2>&1 &
}

# Linux fails the write with EIO if the lock was lost.
nfs_write_held() {
    echo > /tmp/asked
    until [ -s /tmp/answer ]; do sleep 1; done
    same written "$(< /tmp/answer)"
}

# nfs_lock_conflicts ONE OTHER: two mounts that share nothing but the server.
nfs_lock_conflicts() {
    local waiter
    exec 3> "$1/lock"
    flock 3
    nfs_is_locked "$2/lock"
    flock "$2/lock" true 3>&- &
    waiter=$!
    sleep 6
    kill -0 $waiter
    flock -u 3
    wait $waiter
    exec 3>&-
}

NFS_RECLAIM_EVENT=/sys/kernel/tracing/events/nfs4/nfs4_state_lock_reclaim

# nfs_sqlite_start FOLDER...: a writer in each folder, until nfs_stop_load. Each keeps the database
# open, and counts its transactions in /tmp/load. A lost update repeats a key.
nfs_sqlite_start() {
    local folder loop=0
    mkdir /tmp/load
    mount -t tracefs none /sys/kernel/tracing
    [ ! -d $NFS_RECLAIM_EVENT ] || echo 1 > $NFS_RECLAIM_EVENT/enable
    sqlite3 "$1/db" 'create table counter(n); insert into counter values(0);
        create table log(n primary key, filler);'
    for folder in "$@"; do
        echo 0 > /tmp/load/writer$((++loop))
        (
            trap 'echo $? > /tmp/load/writer$loop.exit' EXIT
            python3 /job/sqlite_writer.py "$folder/db" /tmp/load/writer$loop /tmp/load/stop
        ) &
    done
}

# The kernel's log also counts a lock as lost that was only being asked for. Its trace does not.
nfs_sqlite_stop() {
    nfs_stop_loops
    same '' "$(grep -E 'LOST|NOGRACE' /sys/kernel/tracing/trace || true)"
    [ ! -d $NFS_RECLAIM_EVENT ] || grep -c lock_flags=INITIALIZED /sys/kernel/tracing/trace
    same '' "$(dmesg | grep -iE 'NFS.*(stale|error)' || true)"
}

# nfs_sqlite_check FOLDER
nfs_sqlite_check() {
    local total=$(($(cat /tmp/load/writer[0-9] | paste -sd+)))
    same ok "$(sqlite3 "$1/db" 'pragma integrity_check')"
    same "$total|$total" "$(sqlite3 "$1/db" 'select n, (select count(*) from log) from counter')"
}

# nfs_xattrs ONE OTHER: what rsync copies through one mount is seen through the other.
nfs_xattrs() {
    mkdir -p /var/tmp/tagged/folder
    echo bytes > /var/tmp/tagged/folder/file
    setfattr -n user.colour -v green /var/tmp/tagged/folder
    setfattr -n user.empty /var/tmp/tagged/folder/file
    setfattr -n user.long -v "$(head -c 2000 /dev/urandom | base64 -w0)" /var/tmp/tagged/folder/file
    rsync -aX /var/tmp/tagged "$1"
    diff <(cd /var/tmp && getfattr -Rd tagged) <(cd "$2" && getfattr -Rd tagged)
    same '' "$(rsync -aXni /var/tmp/tagged "$2")"
    setfattr -x user.empty "$2/tagged/folder/file"
    refused 'No such attribute' setfattr -x user.empty "$2/tagged/folder/file"
}

# nfs_holes FOLDER
nfs_holes() {
    cd "$1"
    fallocate -l 1G file
    same "$((1 << 30)) $((1 << 21))" "$(stat -c '%s %b' file)"
    refused 'No space left on device' fallocate -l 1T file
    echo far | dd of=file bs=1 seek=$((1 << 29)) conv=notrunc,fsync status=none
    fallocate -p -o 0 -l $(((1 << 29) + 1)) file
    same "$((1 << 20))" "$(stat -c %b file)"
    same "$((1 << 29))" "$(qemu-img map -f raw --output json file | jq '.[1].start')"
    cmp -n 4 -i $((1 << 29)):0 file <(printf '\0ar\n')

    qemu-img create -q -f qcow2 vm.qcow2 1G
    qemu-io -c 'write -q -P 7 0 16M' vm.qcow2
    [ "$(stat -c %b vm.qcow2)" -gt 32768 ]
    qemu-io -d unmap -c 'discard -q 0 15M' -c 'read -q -P 7 15M 1M' vm.qcow2
    [ "$(stat -c %b vm.qcow2)" -lt 4096 ]
}

# nfs_same_extended ONE OTHER: what nfs_xattrs and nfs_holes made.
nfs_same_extended() {
    diff <(cd "$1" && getfattr -Rd tagged) <(cd "$2" && getfattr -Rd tagged)
    same "$(stat -c '%s %b' "$1/file")" "$(stat -c '%s %b' "$2/file")"
    cmp -n $((2 << 20)) -i $((511 << 20)) "$1/file" "$2/file"
}

# The loops that count their rounds in /tmp/load.
nfs_loops() {
    ls /tmp/load | grep -v -e '\.' -e stop
}

# nfs_start_load FOLDER: two loops, until nfs_stop_load. Each counts its rounds in /tmp/load.
nfs_start_load() {
    local loop
    mkdir /tmp/load
    [ -e /tmp/noise ] || head -c 4M /dev/urandom > /tmp/noise
    for loop in names data; do
        echo 0 > /tmp/load/$loop
        (
            trap 'echo $? > /tmp/load/$loop.exit' EXIT
            mkdir "$1/$loop"
            cd "$1/$loop"
            # Its handle, open state and lock must outlive every restart.
            exec 3> rounds
            flock 3
            for ((round = 1; ; round++)); do
                "nfs_load_$loop" $round
                echo $round >&3
                echo $round > /tmp/load/$loop.new
                mv /tmp/load/$loop.new /tmp/load/$loop
                [ ! -e /tmp/load/stop ] || break
            done
            sync rounds
        ) &
    done
}

# None of these calls may run twice.
nfs_load_names() {
    perl -e '$n = shift;
        mkdir "d" or die "mkdir: $!\n";
        open F, ">", "d/new" and print F "$n\n" and close F or die "write: $!\n";
        link "d/new", "d/link" or die "link: $!\n";
        symlink "new", "d/symlink" or die "symlink: $!\n";
        rename "d/new", "$n" or die "rename: $!\n";
        unlink("d/link", "d/symlink") == 2 or die "unlink: $!\n";
        rmdir "d" or die "rmdir: $!\n"' "$1"
}

# Unstable writes, which the client has to send again after a restart.
nfs_load_data() {
    dd if=/tmp/noise of="$1" bs=256k skip=$(($1 % 8)) count=8 conv=fsync status=none
}

# Returns when each loop has done a whole round more.
nfs_await_load() {
    local loop wanted
    for loop in $(nfs_loops); do
        wanted=$(($(cat /tmp/load/$loop) + 2))
        while [ "$(cat /tmp/load/$loop)" -lt $wanted ]; do
            [ ! -e /tmp/load/$loop.exit ]
            sleep 0.2
        done
    done
}

nfs_stop_loops() {
    local loop
    touch /tmp/load/stop
    for loop in $(nfs_loops); do
        until [ -s /tmp/load/$loop.exit ]; do sleep 0.2; done
        same 0 "$(cat /tmp/load/$loop.exit)"
        echo "$loop: $(cat /tmp/load/$loop) rounds"
    done
}

nfs_stop_load() {
    nfs_stop_loops
    same '' "$(dmesg | grep -iE 'NFS.*(lost|stale|error)' || true)"
}

# nfs_check_load FOLDER
nfs_check_load() {
    local loop round
    for loop in names data; do
        cmp "$1/$loop/rounds" <(seq "$(cat /tmp/load/$loop)")
        diff <(ls -A "$1/$loop") <(sort "$1/$loop/rounds"; echo rounds)
    done
    (cd "$1/names" && xargs cat < rounds | cmp - rounds)
    for round in $(cat "$1/data/rounds"); do
        cmp "$1/data/$round" <(dd if=/tmp/noise bs=256k skip=$((round % 8)) count=8 status=none)
    done
}

# nfs_write_image FOLDER
nfs_write_image() {
    qemu-img convert -t none -f raw -O qcow2 /job/vm.img "$1/vm.qcow2"
}

# nfs_compare_image FOLDER
nfs_compare_image() {
    qemu-img check -q "$1/vm.qcow2"
    qemu-img compare -f raw -F qcow2 /job/vm.img "$1/vm.qcow2"
}

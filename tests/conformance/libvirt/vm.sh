#!/bin/sh
# vm STEP: process 1 of the golden image, and the steps that a host runs through the guest agent.
set -eu -o pipefail
export PATH=/bin:/sbin:/usr/sbin
# Several, so that a migration meets requests in flight.
WRITERS='a b c'
BLOCKS=8

boot() {
    mount -t tmpfs tmp /tmp
    # No timer writes dirty pages back, so a snapshot has them only if the freeze works.
    echo 0 > /proc/sys/vm/dirty_writeback_centisecs
    until [ -e /dev/vport*p1 ]; do sleep 1; done
    qemu-ga --path /dev/vport*p1 --statedir /run --pidfile /run/agent.pid
}

# write NAME: overwrites the blocks of a file in turn, and keeps a copy in memory. It reads each
# block before it overwrites the block, and so notices every write that was lost.
write() {
    round=0
    until [ -e /tmp/stop ]; do
        block=$((round % BLOCKS))
        copy=/tmp/$1.block$block
        [ ! -e "$copy" ] ||
            dd if="/data/$1" bs=32k skip=$block count=1 iflag=direct status=none | cmp - "$copy"
        dd if=/dev/urandom of="$copy" bs=32k count=1 status=none
        dd if="$copy" of="/data/$1" bs=32k seek=$block oflag=direct conv=notrunc,fsync status=none
        round=$((round + 1))
        echo >> "/tmp/$1.rounds"
    done
}

start_load() {
    for name in $WRITERS; do
        : > "/tmp/$name.rounds"
        { vm write "$name" || echo "writer $name failed"; touch "/tmp/$name.ended"; } \
            >> /tmp/errors 2>&1 &
    done
}

check_errors() {
    if grep . /tmp/errors || dmesg | grep -E 'I/O error|EXT4-fs error'; then exit 1; fi
}

# Waits until each writer has verified and overwritten all of its blocks once more.
await_load() {
    for name in $WRITERS; do : > "/tmp/$name.rounds"; done
    for name in $WRITERS; do
        until [ -s /tmp/errors ] || [ "$(wc -l < "/tmp/$name.rounds")" -gt $BLOCKS ]; do
            sleep 1
        done
    done
    check_errors
}

# Prints the checksum that each file must have.
stop_load() {
    touch /tmp/stop
    for name in $WRITERS; do
        until [ -e "/tmp/$name.ended" ]; do sleep 1; done
        cat "/tmp/$name".block* | md5sum | sed "s/-/$name/"
    done
    mount -o remount,ro /
    check_errors
}

# Appends a line, without fsync.
mark() {
    echo mark >> /marks
}

sectors() {
    cat /sys/block/vda/size
}

"$@"

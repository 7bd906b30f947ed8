# The guest's steps of the volume drivers' jobs. The guest plays two hosts, a and b, each with a
# driver and an initiator name of its own.

VOLUMES_API=http://10.0.2.1:7480,http://10.0.2.2:7480
# Of block volumes. A job sets it in /job/protocol.sh.
: "${VOLUMES_PROTOCOL:=iscsi}"

volumes_use_nvme() {
    [ "$VOLUMES_PROTOCOL" = nvme ]
}

# For NVMe the drivers must need no tool or daemon, and must load the kernel's module themselves.
volumes_start_initiator() {
    if volumes_use_nvme; then
        rm -f /usr/{bin,sbin}/{iscsiadm,iscsid,multipath,multipathd,nvme} /sbin/{iscsi,multipath}*
        start_udev
    else
        start_iscsid
    fi
}

# volumes_api PATH [CURL_OPTIONS]
volumes_api() {
    curl -sS --fail-with-body -H "Authorization: Bearer $(< /job/token)" \
        -H 'Content-Type: application/json' "http://10.0.2.3:7480/api/v1$1" "${@:2}"
}

# volumes_until COMMAND...: repeats it for two minutes at most, or VOLUMES_PATIENCE seconds.
volumes_until() {
    local end=$((SECONDS + ${VOLUMES_PATIENCE:-120}))
    until "$@" 2> /dev/null; do
        ((SECONDS < end)) || { "$@"; return; }
        sleep 0.5
    done
}

# volumes_start NAME PROGRAM...: runs a driver, and waits until it listens.
volumes_start() {
    : > "/tmp/$1.out"
    HEDGEROW_API=$VOLUMES_API HEDGEROW_TOKEN_FILE=/job/token HEDGEROW_ALLOW_IP=10.0.2.0/24 \
        "${@:2}" >> "/tmp/$1.out" 2>&1 &
    echo $! > "/tmp/$1.pid"
    volumes_until grep -q '^ready' "/tmp/$1.out"
}

# volumes_kill NAME
volumes_kill() {
    kill -9 "$(< "/tmp/$1.pid")"
    volumes_until test ! -e "/proc/$(< "/tmp/$1.pid")/exe"
}

# volumes_held DISK HOST: the disk is masked to that host, or to `nobody`.
volumes_held() {
    same "$2" "$(volumes_api "/disks/$1" | jq -r '.access.initiators | join(",") | sub(".*?:"; "")')"
}

# volumes_scribble DISK: data in the middle of a disk, where no signature is.
volumes_scribble() {
    head -c 4096 /dev/urandom > /tmp/scribble
    curl -sS --fail-with-body -H "Authorization: Bearer $(< /job/token)" -T /tmp/scribble \
        "http://10.0.2.3:7480/api/v1/disks/$1/image?offset=$((8 << 20))"
}

# What every container engine needs, and in /tmp/image the root of the test containers.
volumes_prepare_containers() {
    mkdir -p /dev/shm /tmp/image/{bin,data}
    mount -t tmpfs shm /dev/shm
    mount -t cgroup2 cgroup /sys/fs/cgroup
    modprobe -a overlay loop
    cp /bin/busybox /job/container/writer /tmp/image/bin
    chroot /tmp/image /bin/busybox --install -s /bin
    echo seeded > /tmp/image/data/seed
    chown -R 1000 /tmp/image/data
}

# As the manual says. The kernel itself joins the paths of NVMe.
volumes_start_multipathd() {
    if volumes_use_nvme; then return; fi
    modprobe -a dm_multipath dm_service_time scsi_dh_alua
    install -D /job/multipath.conf /etc/multipath/conf.d/hedgerow.conf
    multipathd
    volumes_until multipathd show daemon
}

# volumes_has_paths COUNT: so many paths are usable, of all maps together.
volumes_has_paths() {
    if volumes_use_nvme; then
        same "$1" "$(cat /sys/class/nvme/*/state | grep -cx live)"
    else
        same "$1" "$(multipathd show paths raw format '%t %T %o' | grep -cE 'active (ready|ghost) running')"
    fi
}

# volumes_has_controllers COUNT: of NVMe, whether they are connected or not.
volumes_has_controllers() {
    same "$1" "$(find /sys/class -path '/sys/class/nvme/*' | wc -l)"
}

# volumes_start_writer NAME TARGET: a writer outside of a container. It reports in /tmp/NAME.
volumes_start_writer() {
    mkdir "/tmp/$1"
    /job/container/writer "$2" "/tmp/$1" &
}

# volumes_has_written NAME COUNT: the writer has come so far, or has ended.
volumes_has_written() {
    [ -e "/tmp/$1/ended" ] || [ "$(cat "/tmp/$1/count")" -ge "$2" ]
}

# volumes_await_writer NAME...: each writes and reads three more blocks.
volumes_await_writer() {
    local name count
    for name; do
        count=$(cat "/tmp/$name/count" 2> /dev/null || echo 0)
        volumes_until volumes_has_written "$name" $((count + 3)) || return
        [ ! -e "/tmp/$name/ended" ] || { cat "/tmp/$name/log"; return 1; }
    done
}

# volumes_check_writer NAME...: each reads all its blocks again, and was never restarted.
volumes_check_writer() {
    local name
    for name; do
        touch "/tmp/$name/stop"
        VOLUMES_PATIENCE=500 volumes_until test -s "/tmp/$name/ended"
        cat "/tmp/$name/log"
        same '0 started' "$(cat "/tmp/$name"/{ended,starts} | xargs)"
    done
}

# No disk, session, controller, map, loop device or mount is left.
volumes_none() {
    same '' "$(volumes_api /disks | jq -r '.items[].name')"
    same '' "$(find /sys/class -path '/sys/class/iscsi_session/*')"
    volumes_has_controllers 0
    same '' "$(ls /sys/block | awk '/^dm-/')$(losetup --all)"
    same '' "$(awk '/^(\/dev\/(sd|nvme|dm|mapper)|10\.0\.2\.)/' /proc/mounts)"
}

# podman_on HOST ARGUMENTS...
podman_on() {
    CONTAINERS_CONF=/tmp/$1.conf podman --root "/tmp/$1/root" --runroot "/tmp/$1/run" \
        --tmpdir "/tmp/$1/tmp" --storage-driver vfs "${@:2}"
}

# podman_run HOST VOLUME SCRIPT [OPTIONS]: a container with the volume at /data.
podman_run() {
    podman_on "$1" run --rm --network none --cgroups disabled -v "$2:/data" "${@:4}" \
        localhost/test /bin/busybox sh -c "$3"
}

# podman_plugin HOST: starts its plugin.
podman_plugin() {
    volumes_start "$1" hedgerow-docker --socket "/tmp/$1.sock" --state "/var/lib/$1" --host-name "$1"
}

# podman_call HOST METHOD VOLUME ID: a call as Docker makes it, with an id for each container.
podman_call() {
    curl -sS --fail-with-body --unix-socket "/tmp/$1.sock" "http://plugin/VolumeDriver.$2" \
        -d "{\"Name\": \"$3\", \"ID\": \"$4\"}"
    local status=$?
    echo
    return $status
}

podman_set_up() {
    start_iscsid
    volumes_prepare_containers
    for host in a b; do
        printf '%s\n' '[engine]' 'cgroup_manager = "cgroupfs"' 'events_logger = "none"' \
            'lock_type = "file"' 'volume_plugin_timeout = 300' '[engine.volume_plugins]' \
            "hedgerow = \"/tmp/$host.sock\"" > "/tmp/$host.conf"
        # podman 4.3 never unmounts the volumes of a container that has --rootfs.
        tar -C /tmp/image -c . | podman_on $host import --quiet - localhost/test > /dev/null
        podman_plugin $host
    done
}

podman_volume_follows_its_container() {
    podman_on a volume create --driver hedgerow -o size=400MiB -o fs=xfs -o compression=true My_db
    podman_run a My_db 'echo first > /data/file; grep -q "/data xfs" /proc/mounts'
    podman_on b volume reload
    same My_db "$(podman_on b volume ls -q)"
    same first "$(podman_run b My_db 'cat /data/file')"
    podman_on a volume mount My_db
    refused 'in use by a' podman_run b My_db true
    refused 'in use by a' podman_call b Remove My_db ''
    podman_on a volume unmount My_db
    refused 'has not been removed on b' podman_on a volume rm My_db
    podman_on b volume rm My_db
    podman_on a volume reload
}

podman_prune_spares_the_volume_of_another_host() {
    podman_on a volume create --driver hedgerow -o size=64MiB own
    podman_run a own 'echo kept > /data/file'
    podman_on b volume reload
    refused 'has not been removed on a' podman_on b volume prune --force
    same kept "$(podman_run a own 'cat /data/file')"
    podman_on a volume prune --force
    same '' "$(volumes_api /disks | jq -r '.items[].name')"
    podman_on b volume reload
}

podman_share_is_on_two_hosts() {
    podman_on a volume create --driver hedgerow -o type=nfs files
    podman_on b volume create --driver hedgerow files
    podman_on a volume mount files
    podman_run b files 'echo shared > /data/file'
    same shared "$(< /var/lib/a/mounts/docker-files/file)"
    podman_on a volume unmount files
    refused 'has not been removed on a' podman_on b volume rm files
    podman_on a volume rm files
}

podman_errors_have_their_reason() {
    refused 'unknown option "colour"' podman_on a volume create --driver hedgerow -o colour=red x
    ip rule add dport 7480 prohibit
    refused 'cluster is unreachable' podman_on a volume create --driver hedgerow x
    ip rule delete dport 7480 prohibit
    mv /job/token /job/right
    echo wrong > /job/token
    refused 'refuses the token' podman_on a volume create --driver hedgerow x
    mv /job/right /job/token

    podman_on a volume create --driver hedgerow -o size=64MiB x
    volumes_scribble docker-x
    refused 'only an empty disk is formatted' podman_run a x true
    volumes_held docker-x nobody
    podman_on a volume rm x
}

podman_references_outlive_the_plugin() {
    local path=/var/lib/a/mounts/docker-db
    podman_call a Create db ''
    podman_call a Mount db one
    podman_call a Mount db two
    podman_call a Mount db two
    echo kept > $path/file
    volumes_kill a
    podman_plugin a
    for id in one stranger two; do
        podman_call a Unmount db $id
        same kept "$(< $path/file)"
    done
    refused 'mounted on this host' podman_call a Remove db ''

    # The last container stops while the API is unreachable. The plugin catches up by itself.
    ip rule add dport 7480 prohibit
    refused 'cluster is unreachable' podman_call a Unmount db two
    ip rule delete dport 7480 prohibit
    volumes_until volumes_held docker-db nobody

    # A reboot takes the mount away without a call.
    podman_call a Mount db one
    volumes_kill a
    umount $path
    podman_plugin a
    volumes_until volumes_held docker-db nobody
}

podman_released_host_is_fenced() {
    podman_call a Mount db one
    sync
    # I/O would wait 10 minutes for its session.
    echo 1 | tee /sys/class/iscsi_session/*/recovery_tmo > /dev/null
    hedgerow-docker --api $VOLUMES_API --token-file /job/token --release db
    podman_call b Mount db one
    same kept "$(< /var/lib/b/mounts/docker-db/file)"
    refused 'has lost db' podman_call a Mount db two
    same '["iqn.2026-11.io.hedgerow.host:b"]' "$(volumes_api /disks/docker-db | jq -c '[.clients[].name]')"
    podman_call a Unmount db one
    volumes_held docker-db b
    podman_call b Unmount db one
    refused 'has not been removed on b' podman_call a Remove db ''
    podman_call b Remove db ''
}

CSI_EXT4='{mount: {}, access_mode: {mode: 1}}'
CSI_XFS='{mount: {fs_type: "xfs", mount_flags: ["noatime"]}, access_mode: {mode: 1}}'
CSI_RAW='{block: {}, access_mode: {mode: 1}}'
CSI_SHARED='{mount: {}, access_mode: {mode: 5}}'
CSI_RAW_SHARED='{block: {}, access_mode: {mode: 5}}'

# csi DRIVER SERVICE/CALL REQUEST: the request is in jq's notation.
csi() {
    grpcurl -plaintext -authority localhost -import-path /job -proto csi.proto \
        -d "$(jq -nc "$3")" "unix:///tmp/$1.sock" "csi.v1.$2"
}

# csi_node HOST: starts its driver, which has no token. It prefers the tools in /tmp/tools.
csi_node() {
    volumes_start "$1" env -u HEDGEROW_TOKEN_FILE PATH="/tmp/tools:$PATH" \
        hedgerow-csi --endpoint "/tmp/$1.sock" --node "$1"
}

csi_set_up() {
    volumes_start_initiator
    # systemd would make the device files through which these load on demand.
    modprobe -a loop dm_mod
    mkdir /tmp/tools
    volumes_start controller hedgerow-csi --endpoint /tmp/controller.sock --controller
    csi_node a
    csi_node b
}

# csi_create NAME CAPABILITY MIB [FIELDS]
csi_create() {
    local class=.
    if volumes_use_nvme; then class='.parameters.protocol //= "nvme"'; fi
    csi controller Controller/CreateVolume "{name: \"$1\", volume_capabilities: [$2],
        capacity_range: {required_bytes: $(($3 << 20))}, ${4:-}} | $class" > /dev/null
}

# csi_publish HOST NAME CAPABILITY: the attacher's call. Kubernetes keeps its answer.
csi_publish() {
    csi controller Controller/ControllerPublishVolume "{volume_id: \"csi-$2\",
        volume_capability: $3, node_id: \"iqn.2026-11.io.hedgerow.host:$1\"}" > "/tmp/$1-$2.context"
}

# csi_mount HOST NAME CAPABILITY: the kubelet's calls for a pod, which finds it at /srv/HOST/NAME.
csi_mount() {
    local volume="volume_id: \"csi-$2\", volume_capability: $3"
    local staged="$volume, staging_target_path: \"/srv/$1/staged-$2\""
    mkdir -p "/srv/$1/staged-$2"
    csi "$1" Node/NodeStageVolume "{$staged} + $(< "/tmp/$1-$2.context")" > /dev/null &&
        csi "$1" Node/NodePublishVolume "{$staged, target_path: \"/srv/$1/$2\"}" > /dev/null
}

# csi_attach HOST NAME CAPABILITY
csi_attach() {
    csi_publish "$@" && csi_mount "$@"
}

# csi_detach HOST NAME
csi_detach() {
    local volume="volume_id: \"csi-$2\""
    csi "$1" Node/NodeUnpublishVolume "{$volume, target_path: \"/srv/$1/$2\"}"
    csi "$1" Node/NodeUnstageVolume "{$volume, staging_target_path: \"/srv/$1/staged-$2\"}"
    csi controller Controller/ControllerUnpublishVolume \
        "{$volume, node_id: \"iqn.2026-11.io.hedgerow.host:$1\"}"
    test ! -e "/srv/$1/$2"
} > /dev/null

# csi_delete NAME
csi_delete() {
    csi controller Controller/DeleteVolume "{volume_id: \"csi-$1\"}" > /dev/null
}

# csi_expand HOST NAME MIB
csi_expand() {
    local grown="volume_id: \"csi-$2\", capacity_range: {required_bytes: $(($3 << 20))}"
    csi controller Controller/ControllerExpandVolume "{$grown}"
    csi "$1" Node/NodeExpandVolume "{$grown, volume_path: \"/srv/$1/$2\"}"
} > /dev/null

# csi_has HOST NAME MIB: its statistics show that size, less a file system's own share.
csi_has() {
    local total
    total=$(csi "$1" Node/NodeGetVolumeStats "{volume_id: \"csi-$2\", volume_path: \"/srv/$1/$2\"}" |
        jq -r '.usage[0].total')
    ((total > ($3 << 20) * 3 / 4 && total <= $3 << 20)) || same "about $3 MiB" "$total"
}

# csi_snapshot NAME SNAPSHOT: prints the fields that create a volume from it.
csi_snapshot() {
    local id
    id=$(csi controller Controller/CreateSnapshot "{source_volume_id: \"csi-$1\", name: \"$2\"}" |
        jq .snapshot.snapshotId)
    echo "volume_content_source: {snapshot: {snapshot_id: $id}}"
}

csi_file_system_moves_and_grows() {
    csi_create db "$CSI_EXT4" 256
    csi_attach a db "$CSI_EXT4"
    echo first > /srv/a/db/file
    volumes_kill a
    csi_node a
    csi_attach a db "$CSI_EXT4"
    same 2 "$(grep -c "^/dev/$(volumes_use_nvme && echo nvme || echo sd).* ext4" /proc/mounts)"
    refused 'in use by a' csi_attach b db "$CSI_EXT4"
    csi_expand a db 512
    csi_has a db 512

    local reader="volume_id: \"csi-db\", target_path: \"/srv/a/read only\""
    local staged="volume_capability: $CSI_EXT4, staging_target_path: \"/srv/a/staged-db\""
    csi a Node/NodePublishVolume "{$reader, $staged, readonly: true}"
    refused 'Read-only file system' touch '/srv/a/read only/file'
    refused AlreadyExists csi a Node/NodePublishVolume "{$reader, $staged}"
    csi a Node/NodeUnpublishVolume "{$reader}"
    csi_detach a db
    csi_detach a db

    refused 'has "ext4", not xfs' csi_attach b db "$CSI_XFS"
    csi_attach b db "$CSI_EXT4"
    same first "$(< /srv/b/db/file)"
    csi_detach b db
    csi_delete db
}

csi_snapshot_is_restored_beside_its_volume() {
    csi_create old "$CSI_XFS" 320
    csi_attach a old "$CSI_XFS"
    echo before > /srv/a/old/file
    sync
    local source
    source=$(csi_snapshot old monday)
    echo after > /srv/a/old/file
    csi_create new "$CSI_XFS" 1024 "$source"
    csi_attach a new "$CSI_XFS"
    same 'before after' "$(cat /srv/a/{new,old}/file | xargs)"
    findmnt -no OPTIONS /srv/a/new | grep -q noatime
    csi_has a new 1024
    for name in old new; do
        csi_detach a $name
        csi_delete $name
    done
    csi controller Controller/DeleteSnapshot '{snapshot_id: "csi.snapshot-monday"}'
}

csi_raw_volume_is_cloned_and_never_formatted() {
    csi_create raw "$CSI_RAW" 64 'parameters: {"block-size": "4096"}'
    csi_attach a raw "$CSI_RAW"
    head -c 1M /dev/urandom > /tmp/data
    dd if=/tmp/data of=/srv/a/raw bs=1M seek=8 oflag=direct status=none
    csi_expand a raw 128
    same $((128 << 20)) "$(blockdev --getsize64 /srv/a/raw)"
    csi_has a raw 128
    csi_create copy "$CSI_RAW" 128 'volume_content_source: {volume: {volume_id: "csi-raw"}}'
    refused 'only an empty disk is formatted' csi_attach b copy "$CSI_EXT4"
    csi_attach b copy "$CSI_RAW"
    cmp -n 1M -i 0:8M /tmp/data /srv/b/copy
    csi_detach a raw
    csi_detach b copy
    csi_delete raw
    csi_delete copy
}

csi_share_is_on_two_hosts() {
    csi_create files "$CSI_SHARED" 256
    csi_attach a files "$CSI_SHARED"
    csi_attach b files "$CSI_SHARED"
    same "$(findmnt -no SOURCE /srv/a/files)" "$(findmnt -no SOURCE /srv/b/files)"
    echo before > /srv/a/files/file
    same before "$(< /srv/b/files/file)"
    local source
    source=$(csi_snapshot files monday)
    echo after > /srv/b/files/file
    csi_expand a files 1024
    volumes_until csi_has b files 1024
    csi_detach a files
    csi_detach b files
    csi_delete files

    csi_create restored "$CSI_SHARED" 256 "$source"
    csi_attach a restored "$CSI_SHARED"
    same before "$(< /srv/a/restored/file)"
    csi_detach a restored
    csi_delete restored
    csi controller Controller/DeleteSnapshot '{snapshot_id: "csi.snapshot-monday"}'
}

# csi_format_is_repeated TYPE CAPABILITY WRITE: mkfs is killed at that write, and the pod moves.
csi_format_is_repeated() {
    printf '#!/bin/sh\nexec strace -o /dev/null -e inject=pwrite64:signal=KILL:when=%s %s "$@"\n' \
        "$3" "/usr/sbin/mkfs.$1" > "/tmp/tools/mkfs.$1"
    chmod +x "/tmp/tools/mkfs.$1"
    csi_create new "$2" 1024
    refused SIGKILL csi_attach a new "$2"
    rm "/tmp/tools/mkfs.$1"
    csi_detach a new
    csi_attach b new "$2"
    same false "$(jq -r .publishContext.empty /tmp/b-new.context)"
    echo kept > /srv/b/new/file
    csi_detach b new
    csi_attach a new "$2"
    same kept "$(< /srv/a/new/file)"
    csi_detach a new
    csi_delete new
}

csi_killed_mkfs_is_repeated() {
    csi_format_is_repeated ext4 "$CSI_EXT4" 40
    csi_format_is_repeated xfs "$CSI_XFS" 8
}

# csi_damage NAME MIB DEBUGFS_REQUEST...: edits the ext4 of a detached volume, and enlarges the disk.
csi_damage() {
    csi_attach a "$1" "$CSI_RAW"
    printf '%s\n' "${@:3}" | debugfs -w -f - "/srv/a/$1" > /dev/null
    csi_detach a "$1"
    csi controller Controller/ControllerExpandVolume \
        "{volume_id: \"csi-$1\", capacity_range: {required_bytes: $(($2 << 20))}}" > /dev/null
}

csi_ext4_with_errors_is_checked_and_mounted() {
    csi_create hurt "$CSI_EXT4" 128
    csi_attach a hurt "$CSI_EXT4"
    echo kept > /srv/a/hurt/file
    mkdir /srv/a/hurt/folder
    csi_detach a hurt
    # The kernel sets this state when it meets an error.
    csi_damage hurt 256 'set_super_value state 3'
    csi_attach a hurt "$CSI_EXT4"
    csi_has a hurt 256
    csi_detach a hurt

    # e2fsck leaves an unconnected directory to a person.
    csi_damage hurt 512 'unlink folder' 'set_super_value state 3'
    csi_attach a hurt "$CSI_EXT4"
    same kept "$(< /srv/a/hurt/file)"
    grep -q 'csi-hurt needs a manual check' /tmp/a.out
    csi_detach a hurt
    csi_delete hurt
}

# csi_restore_for_readers TYPE: the snapshot has the file only in its journal.
csi_restore_for_readers() {
    local writer="{mount: {fs_type: \"$1\"}, access_mode: {mode: 1}}" source host
    local readers="{mount: {fs_type: \"$1\"}, access_mode: {mode: 3}}"
    csi_create old "$writer" 320
    csi_attach a old "$writer"
    echo synced | dd of=/srv/a/old/file conv=fsync status=none
    source=$(csi_snapshot old monday)
    csi_create copy "$readers" 320 "$source"
    for host in a b; do
        csi_attach $host copy "$readers"
        same synced "$(< /srv/$host/copy/file)"
        refused 'Read-only file system' touch /srv/$host/copy/file
    done
    same true "$(volumes_api /disks/csi-copy | jq .read_only)"
    csi_detach a copy
    echo 3 > /proc/sys/vm/drop_caches
    same synced "$(< /srv/b/copy/file)"
    csi_detach b copy
    csi_detach a old
    csi_delete copy
    csi_delete old
    csi controller Controller/DeleteSnapshot '{snapshot_id: "csi.snapshot-monday"}'
}

csi_block_snapshot_is_restored_read_only_many() {
    csi_restore_for_readers ext4
    csi_restore_for_readers xfs
}

csi_raw_volume_is_on_two_hosts() {
    csi_create both "$CSI_RAW_SHARED" 64
    csi_attach a both "$CSI_RAW_SHARED"
    # As if the other host could reach only another portal.
    csi_publish b both "$CSI_RAW_SHARED"
    jq '.publishContext.urls |= (split(" ") | last)' /tmp/b-both.context > /tmp/context
    mv /tmp/context /tmp/b-both.context
    csi_mount b both "$CSI_RAW_SHARED"
    same 2 "$(volumes_api /disks/csi-both/paths | jq '[.paths[] | select(.clients != [])] | length')"
    local from to
    for from in a b; do
        to=$(tr ab ba <<< $from)
        head -c 1M /dev/urandom > /tmp/data
        dd if=/tmp/data of=/srv/$from/both bs=1M oflag=direct status=none
        dd if="/srv/$to/both" bs=1M count=1 iflag=direct status=none | cmp - /tmp/data
    done
    csi_detach a both
    volumes_held csi-both b
    dd if=/tmp/data of=/srv/b/both bs=1M oflag=direct status=none
    csi_detach b both
    csi_delete both
}

# Its name makes the first node its server.
csi_mount_share_at_first_node() {
    csi_create home "$CSI_SHARED" 256
    csi_attach a home "$CSI_SHARED"
    same 10.0.2.1:/csi-home "$(findmnt -no SOURCE /srv/a/home)"
    echo before > /srv/a/home/file
    csi_publish b home "$CSI_SHARED"
}

# The kubelet's request for statistics hangs meanwhile, and keeps the mount busy.
csi_share_is_unmounted_without_its_node() {
    csi a Node/NodeGetVolumeStats '{volume_id: "csi-home", volume_path: "/srv/a/home"}' &> /dev/null &
    volumes_until sh -c "grep -qs 'rpc_\|nfs' /proc/$(< /tmp/a.pid)/task/*/wchan"
    local began=$SECONDS
    csi_detach a home
    ((SECONDS - began < 90))
    same '' "$(awk '/^10\.0\.2\./' /proc/mounts)"
}

# The host b was told its URLs before the first node went down.
csi_share_is_mounted_without_its_first_node() {
    csi_mount b home "$CSI_SHARED"
    same before "$(< /srv/b/home/file)"
}

csi_share_is_written_through_two_nodes() {
    echo from-a > /srv/a/home/a
    echo from-b > /srv/b/home/b
    same 'from-a from-b' "$(cat /srv/b/home/a /srv/a/home/b | xargs)"
    csi_detach a home
}

csi_delete_share() {
    csi_detach b home
    volumes_until csi_delete home
}

# csi_start_writers_at ADDRESS: on a share and on a disk with one path, which both use that address.
csi_start_writers_at() {
    csi_create files "$CSI_SHARED" 256
    csi_attach a files "$CSI_SHARED"
    same "$1:/csi-files" "$(findmnt -no SOURCE /srv/a/files)"
    volumes_start_writer files /srv/a/files/file
    csi_create db "$CSI_EXT4" 64
    csi_attach a db "$CSI_EXT4"
    same "$1" "$(cat /sys/class/iscsi_connection/*/persistent_address)"
    volumes_start_writer db /srv/a/db/file
    volumes_await_writer files db
}

csi_start_multipath_writer() {
    volumes_start_multipathd
    csi_create db "$CSI_EXT4" 128
    csi_attach a db "$CSI_EXT4"
    volumes_has_paths 3
    volumes_start_writer db /srv/a/db/file
    volumes_await_writer db
}

# One of its paths is down, and so cannot learn the new size.
csi_multipath_volume_grows() {
    volumes_until volumes_has_paths 2
    volumes_kill a
    csi_node a
    csi_attach a db "$CSI_EXT4"
    csi_expand a db 256
    csi_has a db 256
}

# csi_finish_writers NAME...
csi_finish_writers() {
    local name
    volumes_check_writer "$@"
    for name; do
        csi_detach a "$name"
        csi_delete "$name"
    done
}

csi_nvme_names_what_the_kernel_lacks() {
    csi_create db "$CSI_RAW" 64
    ln -s /bin/false /tmp/tools/modprobe
    refused 'needs the kernel module nvme-tcp' csi_attach a db "$CSI_RAW"
    rm /tmp/tools/modprobe
    modprobe nvme_core multipath=N
    refused 'needs native NVMe multipath' csi_attach a db "$CSI_RAW"
    modprobe -r nvme_tcp nvme_fabrics nvme_core
    csi_detach a db
    csi_delete db
}

# One kernel would join the paths of two hosts, so only one host reads.
csi_nvme_restore_is_read_only() {
    local readers='{mount: {}, access_mode: {mode: 3}}'
    csi_create old "$CSI_EXT4" 64
    csi_attach a old "$CSI_EXT4"
    echo synced | dd of=/srv/a/old/file conv=fsync status=none
    csi_create copy "$readers" 64 'volume_content_source: {volume: {volume_id: "csi-old"}}'
    csi_attach b copy "$readers"
    same synced "$(< /srv/b/copy/file)"
    refused 'Read-only file system' touch /srv/b/copy/file
    csi_detach b copy
    csi_delete copy
}

# The volume `old` is taken from its host while it is mounted, as by the taint out-of-service.
csi_nvme_unpublished_host_is_fenced() {
    csi controller Controller/ControllerUnpublishVolume '{volume_id: "csi-old"}'
    volumes_until volumes_has_paths 0
    refused error dd if=/dev/zero of=/srv/a/old/file count=1 conv=notrunc oflag=direct
    volumes_kill a
    csi_node a
    csi_detach a old
    volumes_has_controllers 0
    csi_attach b old "$CSI_EXT4"
    same synced "$(< /srv/b/old/file)"
    csi_detach b old
    csi_delete old
}

# The driver looks at the portals every 15 s, and must not drop the one whose node is down.
csi_nvme_keeps_the_path_that_is_down() {
    sleep 20
    volumes_has_controllers 3
    same '1 3 off 600' "$(cd /sys/class/nvme/nvme0; cat reconnect_delay kato ctrl_loss_tmo fast_io_fail_tmo | xargs)"
}

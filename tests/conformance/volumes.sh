# The guest's steps of the volume drivers' jobs. The guest plays two hosts, a and b, each with a
# driver and an initiator name of its own.

VOLUMES_API=http://10.0.2.1:7480,http://10.0.2.2:7480

# volumes_api PATH [CURL_OPTIONS]
volumes_api() {
    curl -sS --fail-with-body -H "Authorization: Bearer $(< /job/token)" \
        -H 'Content-Type: application/json' "http://10.0.2.3:7480/api/v1$1" "${@:2}"
}

# volumes_until COMMAND...: repeats it for two minutes at most.
volumes_until() {
    local end=$((SECONDS + 120))
    until "$@" 2> /dev/null; do
        ((SECONDS < end)) || { "$@"; return; }
        sleep 0.5
    done
}

# volumes_start NAME PROGRAM...: runs a driver, and waits until it listens.
volumes_start() {
    : > "/tmp/$1.out"
    HEDGEROW_API=$VOLUMES_API HEDGEROW_TOKEN_FILE=/job/token "${@:2}" >> "/tmp/$1.out" 2>&1 &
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

# No disk, session or mount is left.
volumes_none() {
    same '' "$(volumes_api /disks | jq -r '.items[].name')"
    same '' "$(ls /sys/class/iscsi_session)"
    same '' "$(awk '/^(\/dev\/sd|10\.0\.2\.)/' /proc/mounts)"
}

# podman_on HOST ARGUMENTS...
podman_on() {
    CONTAINERS_CONF=/tmp/$1.conf podman --root "/tmp/$1/root" --runroot "/tmp/$1/run" \
        --tmpdir "/tmp/$1/tmp" --storage-driver vfs "${@:2}"
}

# podman_run HOST VOLUME SCRIPT [OPTIONS]: a container with the volume at /data.
podman_run() {
    podman_on "$1" run --rm --network none --cgroups disabled -v "$2:/data" "${@:4}" \
        --rootfs /tmp/image /bin/busybox sh -c "$3"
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
    mkdir -p /dev/shm /tmp/image/bin
    mount -t tmpfs shm /dev/shm
    mount -t cgroup2 cgroup /sys/fs/cgroup
    cp /bin/busybox /tmp/image/bin
    for host in a b; do
        printf '%s\n' '[engine]' 'cgroup_manager = "cgroupfs"' 'events_logger = "none"' \
            'lock_type = "file"' 'volume_plugin_timeout = 300' '[engine.volume_plugins]' \
            "hedgerow = \"/tmp/$host.sock\"" > "/tmp/$host.conf"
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
    podman_on a volume rm My_db
    podman_on b volume reload
}

podman_share_is_on_two_hosts() {
    podman_on a volume create --driver hedgerow -o type=nfs files
    podman_on b volume create --driver hedgerow files
    podman_on a volume mount files
    podman_run b files 'echo shared > /data/file'
    same shared "$(< /var/lib/a/mounts/docker-files/file)"
    podman_on a volume unmount files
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
    hedgerow-docker --api $VOLUMES_API --token-file /job/token --release db
    podman_call b Mount db one
    same kept "$(< /var/lib/b/mounts/docker-db/file)"
    # As if the 10 minutes had passed for which I/O waits for a session.
    for session in /sys/class/iscsi_session/*; do
        [[ $(< "$session/initiatorname") != *:a ]] || echo 1 > "$session/recovery_tmo"
    done
    refused 'has lost db' podman_call a Mount db two
    same '["iqn.2026-11.io.hedgerow.host:b"]' "$(volumes_api /disks/docker-db | jq -c '[.clients[].name]')"
    podman_call a Unmount db one
    volumes_held docker-db b
    podman_call b Unmount db one
    podman_call b Remove db ''
}

CSI_EXT4='{mount: {}, access_mode: {mode: 1}}'
CSI_XFS='{mount: {fs_type: "xfs", mount_flags: ["noatime"]}, access_mode: {mode: 1}}'
CSI_RAW='{block: {}, access_mode: {mode: 1}}'
CSI_SHARED='{mount: {}, access_mode: {mode: 5}}'

# csi DRIVER SERVICE/CALL REQUEST: the request is in jq's notation.
csi() {
    grpcurl -plaintext -authority localhost -import-path /job -proto csi.proto \
        -d "$(jq -nc "$3")" "unix:///tmp/$1.sock" "csi.v1.$2"
}

# csi_node HOST: starts its driver, which has no token.
csi_node() {
    volumes_start "$1" env -u HEDGEROW_TOKEN_FILE hedgerow-csi --endpoint "/tmp/$1.sock" --node "$1"
}

csi_set_up() {
    start_iscsid
    volumes_start controller hedgerow-csi --endpoint /tmp/controller.sock --controller
    csi_node a
    csi_node b
}

# csi_create NAME CAPABILITY MIB [FIELDS]
csi_create() {
    csi controller Controller/CreateVolume "{name: \"$1\", volume_capabilities: [$2],
        capacity_range: {required_bytes: $(($3 << 20))}, ${4:-}}" > /dev/null
}

# csi_attach HOST NAME CAPABILITY: the kubelet's calls for a pod, which finds it at /srv/HOST/NAME.
csi_attach() {
    local volume="volume_id: \"csi-$2\", volume_capability: $3" context
    local staged="$volume, staging_target_path: \"/srv/$1/staged-$2\""
    mkdir -p "/srv/$1/staged-$2"
    context=$(csi controller Controller/ControllerPublishVolume \
        "{$volume, node_id: \"iqn.2026-11.io.hedgerow.host:$1\"}") &&
        csi "$1" Node/NodeStageVolume "{$staged} + $context" > /dev/null &&
        csi "$1" Node/NodePublishVolume "{$staged, target_path: \"/srv/$1/$2\"}" > /dev/null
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
    same 2 "$(grep -c '^/dev/sd.* ext4' /proc/mounts)"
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

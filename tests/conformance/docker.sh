# The guest's steps of the jobs `docker` and `docker-*`. Debian's Docker engine is the host a.
# The host b has only a plugin, which gets an engine's calls from curl.

DOCKER_SOCKET=/run/docker/plugins/hedgerow.sock

docker_start_engine() {
    dockerd --iptables=false --bridge=none >> /tmp/dockerd.out 2>&1 &
    echo $! > /tmp/dockerd.pid
    volumes_until curl -sf -o /dev/null --unix-socket /run/docker.sock http://engine/_ping
}

docker_restart_engine() {
    kill "$(< /tmp/dockerd.pid)"
    volumes_until test ! -e "/proc/$(< /tmp/dockerd.pid)/exe"
    docker_start_engine
}

docker_start_plugin() {
    volumes_start a hedgerow-docker --socket $DOCKER_SOCKET --state /var/lib/a --host-name a
}

# docker_run VOLUME SCRIPT [OPTIONS]: a container with the volume at /data.
docker_run() {
    docker run --rm --network none -v "$1:/data" "${@:3}" busybox sh -c "$2"
}

docker_set_up() {
    volumes_start_initiator
    volumes_prepare_containers
    docker_start_plugin
    podman_plugin b
    docker_start_engine
    tar -C /tmp/image -c . | docker import - busybox
}

docker_gives_a_new_volume_the_files_and_owner_of_the_image() {
    local option
    for option in fs=ext4 fs=xfs type=nfs; do
        docker volume create --driver hedgerow -o size=400MiB -o $option new
        same seeded "$(docker_run new 'touch /data/own && cat /data/seed' --user 1000)"
        docker volume rm new
    done
}

# docker_refuses_db REASON: no container starts without the volume, and none takes its name.
docker_refuses_db() {
    refused "$1" docker_run db true
    refused "$1" docker_run remote true
    refused "$1" docker volume create --driver hedgerow missing
    same '' "$(docker volume ls -q --filter driver=local)"
}

docker_outage_starts_no_container_on_a_local_volume() {
    docker volume create --driver hedgerow -o size=64MiB db
    docker_run db 'echo kept > /data/file'
    # The engine has never heard of this one.
    podman_call b Create remote ''
    volumes_until grep -qx docker-remote /var/lib/a/catalogue

    ip rule add dport 7480 prohibit
    docker_refuses_db 'cluster is unreachable'
    volumes_kill a
    docker_start_plugin
    docker_restart_engine
    refused 'cluster is unreachable' docker_run db true
    docker_run scratch true
    docker volume rm scratch
    ip rule delete dport 7480 prohibit

    mv /job/token /job/right
    echo expired > /job/token
    docker_refuses_db 'refuses the token'
    mv /job/right /job/token
    same kept "$(docker_run db 'cat /data/file')"
    podman_call b Remove remote ''
    refused 'such volume' docker volume inspect remote
}

# The engine does not pass the call on, so the plugin cannot refuse it.
docker_ignores_the_options_of_an_existing_volume() {
    docker volume create --driver hedgerow -o compression=true db
    same false "$(docker volume inspect --format '{{.Status.policy.compression}}' db)"
}

docker_keeps_the_volume_of_another_host() {
    podman_call b Mount db one
    podman_call b Unmount db one
    docker volume prune --force
    refused 'has not been removed on b' docker volume rm db
    same docker-db "$(volumes_api /disks | jq -r '.items[].name')"
    hedgerow-docker --api $VOLUMES_API --token-file /job/token --remove db
}

# The policy of the compose file's nodes, which exit with 0 when the engine stops them.
docker_restarts_the_nodes_of_the_compose_file() {
    local policy
    policy=$(sed -n 's/^ *restart: //p' /job/compose.yaml)
    docker run -d --name node --network none --restart "$policy" busybox \
        sh -c 'trap "exit 0" TERM; while sleep 1; do :; done'
    docker_restart_engine
    volumes_until docker exec node true
    docker rm --force node
}

# The volume is attached while one node is down, whose path must be added later.
docker_start_writer() {
    docker volume create --driver hedgerow -o size=64MiB -o "protocol=$VOLUMES_PROTOCOL" db
    mkdir -m 777 /tmp/db
    docker run -d --name writer --network none --user 1000 -v db:/data -v /tmp/db:/reports \
        busybox writer /data/file /reports
    volumes_await_writer db
}

docker_finish_writer() {
    volumes_check_writer db
    docker wait writer
    docker rm writer
    docker volume rm db
}

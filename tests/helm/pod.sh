#!/bin/bash
# pod.sh RELEASE POD [COMMAND...]: stands in for the kubelet, for one pod of the chart `hedgerow`.
#
# Run it as root in a test's server. The folder RELEASE has the rendered objects in objects.json,
# the Secrets in secrets/NAME, and the pods' volumes. Without COMMAND it runs the init containers
# and then becomes the node. With COMMAND it runs that as `kubectl exec` would.
#
# A container gets its mounts, environment, user and capabilities, and a read-only root. It gets
# no image, seccomp profile or network policy.
set -euo pipefail
release=$1 pod=$2
shift 2
volumes=$release/$pod

object() {
    jq --arg kind "$1" --arg name "$2" \
        '.items[] | select(.kind == $kind and .metadata.name == $name)' "$release/objects.json"
}
spec=$(object StatefulSet "${pod%-*}" | jq .spec.template.spec)
of_pod() { jq -r "$@" <<< "$spec"; }
group=$(of_pod .securityContext.fsGroup)

fill_volumes() {
    [ -d "$volumes/data" ] || install -d -m 2775 -g "$group" "$volumes/data"
    local name source mode
    while read -r name source; do
        install -d "$volumes/$name"
        object ConfigMap "$source" | jq -r --arg file "$pod.toml" '.data[$file]' > "$volumes/$name/$pod.toml"
    done < <(of_pod '.volumes[] | select(.configMap) | "\(.name) \(.configMap.name)"')
    while read -r name source mode; do
        install -D -g "$group" -m "$(printf %o "$mode")" -t "$volumes/$name" "$release/secrets/$source"/*
    done < <(of_pod '.volumes[] | select(.secret) | "\(.name) \(.secret.secretName) \(.secret.defaultMode)"')
}

# container PATH [COMMAND...]: becomes the container at that path of the pod's specification.
container() {
    local path=$1 mounts variables capabilities command
    shift
    mounts=$(of_pod --arg from "$volumes" "$path"'.volumeMounts[] | @sh "mkdir -p \(.mountPath)
        mount -o \(if .readOnly then "bind,ro" else "bind" end) \($from + "/" + .name) \(.mountPath)"')
    mapfile -t variables < <(of_pod --arg pod "$pod" "$path"'.env[] | "\(.name)=\(.value // $pod)"')
    capabilities=$(of_pod "$path"'.securityContext.capabilities | ["-all", "+" + .add[]?] | join(",") | ascii_downcase')
    command=$(of_pod "$path | .command + .args | @sh")
    [ $# != 0 ] || eval "set -- ${command//'$(POD_NAME)'/$pod}"
    exec unshare --mount bash -ec "$mounts"'
        mount -o remount,bind,ro /; mount -o remount,bind,ro /tmp; cd /; exec "$@"' - \
        setpriv --reuid "$(of_pod .securityContext.runAsUser)" --regid "$(of_pod .securityContext.runAsGroup)" \
        --groups "$group" --bounding-set "$capabilities" --no-new-privs \
        env -i PATH=/usr/bin:/bin "${variables[@]}" "$@"
}

if [ $# = 0 ]; then
    fill_volumes
    for index in $(of_pod '.initContainers // [] | keys[]'); do
        (container ".initContainers[$index]")
    done
    echo $$ > /run/pod.pid
fi
container '.containers[0]' "$@"

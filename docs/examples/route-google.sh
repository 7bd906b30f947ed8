#!/bin/sh
# A pair's route command for Google Cloud. Untried: docs/operations/failover.md has the setup.
set -eu
network=$1 zone=$2 instance=$3 operation=$4 address=$5
export CLOUDSDK_CONFIG=/var/lib/hedgerow/gcloud

# A route cannot be changed. Each proxy creates a route of its own, and then deletes the other's.
# Names are short, and unique in the project.
digest() { echo "$*" | sha256sum | cut -c 1-16; }
prefix=hedgerow-$(digest "$network" "$address")-
own=$prefix$(digest "$zone" "$instance")
routes=$(gcloud compute routes list --filter="name~^$prefix" --format='value(name)')

case $operation in
move)
    echo "$routes" | grep -qxF "$own" ||
        gcloud compute routes create "$own" --network="$network" --destination-range="$address/32" \
            --next-hop-instance="$instance" --next-hop-instance-zone="$zone"
    for route in $routes; do
        [ "$route" = "$own" ] || gcloud compute routes delete "$route" --quiet
    done
    ;;
check)
    if [ "$routes" = "$own" ]; then echo here; else echo elsewhere; fi
    ;;
*)
    echo "wrong arguments: the operation is $operation" >&2
    exit 2
    ;;
esac

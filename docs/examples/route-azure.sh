#!/bin/sh
# A pair's route command for Azure. Untried: docs/operations/failover.md has the setup.
set -eu
group=$1 table=$2 route=$3 own_address=$4 operation=$5
export AZURE_CONFIG_DIR=/var/lib/hedgerow/azure

az account show > /dev/null 2>&1 || az login --identity > /dev/null
set -- --resource-group "$group" --route-table-name "$table" --name "$route"

case $operation in
move)
    az network route-table route update "$@" --next-hop-ip-address "$own_address" > /dev/null
    ;;
check)
    target=$(az network route-table route show "$@" --query nextHopIpAddress --output tsv)
    if [ "$target" = "$own_address" ]; then echo here; else echo elsewhere; fi
    ;;
*)
    echo "wrong arguments: the operation is $operation" >&2
    exit 2
    ;;
esac

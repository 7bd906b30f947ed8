#!/bin/sh
# A pair's route command for AWS. Untried: docs/operations/failover.md has the setup.
set -eu
region=$1 table=$2 interface=$3 operation=$4 address=$5

case $operation in
move)
    aws ec2 replace-route --region "$region" --route-table-id "$table" \
        --destination-cidr-block "$address/32" --network-interface-id "$interface"
    ;;
check)
    target=$(aws ec2 describe-route-tables --region "$region" --route-table-ids "$table" \
        --query "RouteTables[0].Routes[?DestinationCidrBlock=='$address/32'].NetworkInterfaceId" \
        --output text)
    if [ "$target" = "$interface" ]; then echo here; else echo elsewhere; fi
    ;;
*)
    echo "wrong arguments: the operation is $operation" >&2
    exit 2
    ;;
esac

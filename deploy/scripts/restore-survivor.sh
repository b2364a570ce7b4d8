#!/bin/sh
# Begin a new cluster with what one member has, when a majority is lost for good.
set -eu
systemctl stop "coord@$NAME"
mv "/var/lib/coord/$NAME" "/var/lib/coord/$NAME.old"
coord snapshot restore "/var/lib/coord/$NAME.old" --majority-lost \
    --name "$NAME" --data-dir "/var/lib/coord/$NAME" --initial-cluster "$NAME=$PEER"
CLUSTER="$NAME=$PEER" sh first-member.sh
coord health --endpoints "$CLIENT" --timeout 60

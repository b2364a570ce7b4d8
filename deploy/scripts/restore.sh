#!/bin/sh
# Begin a new cluster with a saved store. Run it on the machine of each of its first members.
set -eu
systemctl stop "coord@$NAME"
if [ -e "/var/lib/coord/$NAME" ]; then mv "/var/lib/coord/$NAME" "/var/lib/coord/$NAME.old"; fi
coord snapshot restore "$FILE" \
    --name "$NAME" --data-dir "/var/lib/coord/$NAME" --initial-cluster "$CLUSTER"
sh first-member.sh

#!/bin/sh
# Begin a new cluster with a saved store. Run it on the machine of each of its first members.
set -eu
coord member restore "$FILE" --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT" \
    --initial-cluster "$CLUSTER"

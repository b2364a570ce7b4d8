#!/bin/sh
# Create a new cluster from a backup. Run this on each initial member's machine.
set -eu
coord member restore "$FILE" --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT" \
    --initial-cluster "$CLUSTER"

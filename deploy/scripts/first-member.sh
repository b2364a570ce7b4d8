#!/bin/sh
# Start an initial member of a new cluster. Run this on each initial member's machine.
set -eu
coord member start --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT" \
    --initial-cluster "$CLUSTER"

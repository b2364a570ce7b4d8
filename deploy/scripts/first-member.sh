#!/bin/sh
# Start one of the first members of a new cluster. Run it on the machine of each.
set -eu
coord member start --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT" \
    --initial-cluster "$CLUSTER"

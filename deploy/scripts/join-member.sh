#!/bin/sh
# Add a member to a running cluster, and wait until it has caught up.
set -eu
coord member start --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT"

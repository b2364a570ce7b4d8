#!/bin/sh
# Start a member that comes to a running cluster, and wait until it holds everything.
set -eu
coord member start --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT"

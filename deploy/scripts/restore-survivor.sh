#!/bin/sh
# Create a new cluster from one member's data, after a majority is permanently lost.
set -eu
coord member restore --majority-lost --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT"

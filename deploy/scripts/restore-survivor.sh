#!/bin/sh
# Begin a new cluster with what one member has, when a majority is lost for good.
set -eu
coord member restore --majority-lost --config "/etc/coord/$NAME.toml" --peer "$PEER" --client "$CLIENT"

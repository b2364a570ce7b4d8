#!/bin/sh
# Rebuild a member on an empty disk after its data was lost. Run this on its machine.
set -eu
coord member rejoin --config "/etc/coord/$NAME.toml" --delete

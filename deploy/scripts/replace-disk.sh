#!/bin/sh
# Go on with an empty disk after the data of a member were lost. Run it on its machine.
set -eu
coord member rejoin --config "/etc/coord/$NAME.toml" --delete

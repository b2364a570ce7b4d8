#!/bin/sh
# Remove a member permanently. Run this on its machine.
set -eu
coord member leave --config "/etc/coord/$NAME.toml"

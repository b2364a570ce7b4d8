#!/bin/sh
# Let a member go for good. Run it on its machine.
set -eu
coord member leave --config "/etc/coord/$NAME.toml"

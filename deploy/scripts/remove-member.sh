#!/bin/sh
# Let a member go for good. Run it on its machine.
set -eu
coord member remove "$NAME"
systemctl disable --now "coord@$NAME"
rm -r "/var/lib/coord/$NAME" "/etc/coord/$NAME.toml"

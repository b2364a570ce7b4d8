#!/bin/sh
# Update one member, or take it back. Run it on one machine after the other.
set -eu
/opt/coord/bin/pip install --upgrade "$PACKAGE"
if coord member restart --help >/dev/null 2>&1; then
    coord member restart --config "/etc/coord/$NAME.toml"
else # back at 0.5.0, which lacks that command
    systemctl restart "coord@$NAME"
    coord health --endpoints "$CLIENT" --timeout 60
fi

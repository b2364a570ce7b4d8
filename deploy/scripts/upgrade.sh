#!/bin/sh
# Update one member, or take it back. Run it on one machine after the other.
set -eu
/opt/coord/bin/pip install --upgrade "$PACKAGE"
coord member restart --config "/etc/coord/$NAME.toml"

#!/bin/sh
# Upgrade or downgrade one member. Run this on one machine at a time.
set -eu
/opt/coord/bin/pip install --upgrade "$PACKAGE"
coord member restart --config "/etc/coord/$NAME.toml"

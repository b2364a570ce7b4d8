#!/bin/sh
# Update one member. Run it on one machine after the other.
set -eu
/opt/coord/bin/pip install --upgrade "$PACKAGE"
systemctl restart "coord@$NAME"
coord health --endpoints "$CLIENT" --timeout 60

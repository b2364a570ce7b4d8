#!/bin/sh
# Go on with an empty disk after the data of a member were lost. Run it on its machine.
set -eu
systemctl stop "coord@$NAME"
rm -rf "/var/lib/coord/$NAME"
coord member replace "$NAME"
systemctl start "coord@$NAME"
coord health --endpoints "$CLIENT" --timeout 60

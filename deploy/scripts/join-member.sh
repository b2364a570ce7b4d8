#!/bin/sh
# Start a member that comes to a running cluster, and wait until it holds everything.
set -eu
cat > "/etc/coord/$NAME.toml" <<END
[serve]
listen-peer = "$PEER"
listen-client = "$CLIENT"
join = "$COORD_ENDPOINTS"
END
systemctl enable --now "coord@$NAME"
coord health --endpoints "$CLIENT" --timeout 60

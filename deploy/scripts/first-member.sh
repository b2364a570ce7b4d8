#!/bin/sh
# Start one of the first members of a new cluster. Run it on the machine of each.
set -eu
cat > "/etc/coord/$NAME.toml" <<END
[serve]
listen-peer = "$PEER"
listen-client = "$CLIENT"
initial-cluster = "$CLUSTER"
END
systemctl enable --now "coord@$NAME"

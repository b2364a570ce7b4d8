#!/bin/sh
# Save a snapshot, and delete snapshots that are more than two weeks old.
set -eu
coord snapshot save "/var/backups/coord/$(date -u +%Y%m%dT%H%M%SZ).snap"
find /var/backups/coord -name '*.snap' -mtime +14 -delete

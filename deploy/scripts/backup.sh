#!/bin/sh
# Save the store, and drop what was saved more than two weeks ago.
set -eu
coord snapshot save "/var/backups/coord/$(date -u +%Y%m%dT%H%M%SZ).snap"
find /var/backups/coord -name '*.snap' -mtime +14 -delete

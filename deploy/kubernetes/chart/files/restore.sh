#!/bin/sh
set -e
cd "$VOLUME"
# Wait until the member has stopped. Its folder stays in place until the new one is complete.
if [ -e data/lock ]; then flock data/lock true; fi
rm -rf restored
coord snapshot restore --data-dir=restored "$@"
if [ -e data ]; then mv data "before-$(date -u +%Y%m%dT%H%M%SZ)"; fi
mv restored data
sync .

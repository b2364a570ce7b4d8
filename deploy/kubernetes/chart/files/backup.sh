#!/bin/sh
set -e
coord snapshot save "$BACKUP_DIR/$(date -u +%Y%m%dT%H%M%SZ).snap" --timeout=120
# Only after a success, and only files that this script has named.
cd "$BACKUP_DIR"
printf '%s\n' ????????T??????Z.snap | sort -r | tail -n "+$((KEEP + 1))" | xargs -r rm --

#!/bin/sh
# Back up this machine's embedded store, and stop it. Stop the programs that use it first.
set -eu
unset COORD_ENDPOINTS
coord snapshot save "$FILE"
coord embedded stop

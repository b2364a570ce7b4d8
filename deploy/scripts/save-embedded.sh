#!/bin/sh
# Save this machine's own store and end it. Stop the programs that use it first.
set -eu
unset COORD_ENDPOINTS
coord snapshot save "$FILE"
coord embedded stop

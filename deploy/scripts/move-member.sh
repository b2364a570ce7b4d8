#!/bin/sh
# Move a member. Copy its data folder to the new machine, and then run this there.
set -eu
coord member move "$NAME" "$PEER"
sh join-member.sh

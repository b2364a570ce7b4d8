#!/bin/sh
# Replace a dead machine. Run this on the new machine, with the dead member's name.
set -eu
coord member replace "$NAME" "$PEER"
sh join-member.sh

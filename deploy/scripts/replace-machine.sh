#!/bin/sh
# Take the place of a dead machine. Run it on the new one, with the dead member's name.
set -eu
coord member replace "$NAME" "$PEER"
sh join-member.sh

#!/bin/sh
# Go on with a member elsewhere. Run it on the new machine, which has its data folder by now.
set -eu
coord member move "$NAME" "$PEER"
sh join-member.sh

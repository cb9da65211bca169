#!/bin/sh
# Starts and restarts nothing: a new node needs its configuration first, and a cluster restarts one node at a time.
set -e
# The data directory is not part of the package, so that removal keeps it.
[ -d /var/lib/pemba ] || install -d -m 0700 -o pemba -g pemba /var/lib/pemba
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

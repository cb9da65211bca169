#!/bin/sh
# This script does not start or restart the service. A new node must be configured first, and the
# nodes of a cluster must be restarted one at a time.
set -e
# The data directory is not part of the package, so that removing the package keeps the data.
[ -d /var/lib/pemba ] || install -d -m 0700 -o pemba -g pemba /var/lib/pemba
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

#!/bin/sh
# Removing the package keeps the data directory and the user that owns it.
set -e
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

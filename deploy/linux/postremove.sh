#!/bin/sh
# The data and the user that owns it stay.
set -e
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

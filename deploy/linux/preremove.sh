#!/bin/sh
set -e
# When the package is removed, dpkg passes "remove" and rpm passes 0. An upgrade leaves the node running.
case $1 in
remove | 0)
	if [ -d /run/systemd/system ]; then
		systemctl stop pemba.service
	fi
	if command -v systemctl >/dev/null; then
		systemctl disable pemba.service || true
	fi
	;;
esac

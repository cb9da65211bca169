#!/bin/sh
set -e
getent group pemba >/dev/null || groupadd --system pemba
getent passwd pemba >/dev/null ||
	useradd --system --gid pemba --home-dir /var/lib/pemba --no-create-home --shell /usr/sbin/nologin pemba

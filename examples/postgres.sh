#!/bin/sh
# Runs PostgreSQL and two nodes that keep their tenants in it, until Ctrl-C. The data is temporary.
# Usage: examples/postgres.sh [path of the pemba binary]. PEMBA_FIRST_PORT is the first of two ports.
set -eu

pemba=${1:-bin/pemba}
here=$(dirname "$0")
port=${PEMBA_FIRST_PORT:-50051}
first=127.0.0.1:$port
second=127.0.0.1:$((port + 1))

# Debian does not put pg_ctl in the PATH.
pg_ctl=$(command -v pg_ctl || ls /usr/lib/postgresql/*/bin/pg_ctl 2>/dev/null | tail -n 1)
[ -n "$pg_ctl" ] || { echo "$0: pg_ctl is not in the PATH; install PostgreSQL" >&2; exit 1; }

# The directory is private, and PostgreSQL listens only on a socket in it. So it needs no password.
dir=$(mktemp -d /tmp/pemba-postgres.XXXXXX)
url="postgres://pemba@/postgres?host=$dir"

# PostgreSQL refuses to run as root, so root runs it as "nobody".
as_owner=
if [ "$(id -u)" = 0 ]; then
	chown 65534 "$dir"
	as_owner="setpriv --reuid=65534 --regid=65534 --clear-groups"
fi
postgres() (cd "$dir" && $as_owner "$pg_ctl" --silent -D data "$@")

pids=
stop() {
	trap '' INT TERM HUP
	[ -z "$pids" ] || kill $pids 2>/dev/null || true
	wait
	postgres stop -m immediate 2>/dev/null || true
	rm -rf "$dir"
}
trap stop EXIT
trap exit INT TERM HUP

postgres initdb -o "-U pemba -A trust --no-locale -E UTF8 --no-sync"
postgres start -l postgres.log -o "-h '' -k $dir" || { cat "$dir/postgres.log" >&2; exit 1; }

# start_node ID ADDRESS FLAG... starts a node, and waits until it is ready.
start_node() {
	id=$1 addr=$2
	shift 2
	"$pemba" serve --database "$url" --node-id "$id" --listen "$addr" --addr-file "$dir/$id" --admin-addr off --log-level error "$@" &
	pids="$pids $!"
	while [ ! -s "$dir/$id" ]; do
		kill -0 $! 2>/dev/null || exit 1
		sleep 0.1
	done
}
start_node n1 "$first" --load "$here/docs.yaml"
start_node n2 "$second"

show() {
	printf '\n$ %s\n' "$pemba $*"
	"$pemba" "$@"
}
show tuple write --addr "$first" document:readme#viewer@user:zoe
show check --addr "$second" --latest document:readme view user:zoe

cat <<TRY

The second node has read the first node's write from PostgreSQL. In another terminal, try:

  export PEMBA_ADDR=$first,$second
  $pemba cluster status
  kill -9 $(echo $pids | cut -d ' ' -f 1)        # the first node; writes and checks continue
  $pemba why document:readme view user:zoe
  psql '$url' -c 'TABLE pemba_log.heads'

Ctrl-C stops everything and deletes the data.
TRY
wait

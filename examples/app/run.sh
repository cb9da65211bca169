#!/bin/sh
# Runs a node with examples/saas.yaml and the application, until Ctrl-C. Both forget their data.
# Usage: examples/app/run.sh [path of the pemba binary]. PORT sets the application's port, and DEMO_PANEL=off disables the demo panel.
# "make app" builds both first.
set -eu

pemba=${1:-bin/pemba}
here=$(dirname "$0")
dir=$(mktemp -d "${TMPDIR:-/tmp}/folio.XXXXXX")
started=
trap 'kill $started 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
trap 'trap "" HUP; exit 0' HUP INT TERM

create_key() {
	"$pemba" key create "$1" --scopes "$2" --tenants default --out "$dir/$1.key" --keys-file "$dir/keys.txt" >/dev/null 2>"$dir/log" ||
		{ cat "$dir/log" >&2; exit 1; }
}

# The application checks, reads tuples for the share dialog and for explanations, and writes tuples. It cannot change the schema.
create_key app check,read,write
# The demo panel hands out a separate, read-only key for the console.
export DEMO_CONSOLE_KEY=
if [ "${DEMO_PANEL:-on}" = on ]; then
	create_key console check,read
	DEMO_CONSOLE_KEY=$(cat "$dir/console.key")
fi
"$pemba" serve --data-dir "$dir/data" --keys-file "$dir/keys.txt" --load "$here/../saas.yaml" \
	--listen 127.0.0.1:0 --admin-addr off --addr-file "$dir/addr" --log-level warn >/dev/null &
started=$!
while [ ! -f "$dir/addr" ]; do
	kill -0 "$started"
	sleep 0.05
done

PEMBA_ADDR=$(cat "$dir/addr") PEMBA_KEY=$(cat "$dir/app.key") node "$here/dist/server.js" "${PORT:-8080}" &
started="$! $started"
wait $!

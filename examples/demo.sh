#!/bin/sh
# A one-minute demonstration: starts a node, loads tuples, checks permissions, kills and restarts
# the node, and measures its speed. Usage: examples/demo.sh [path of the pemba binary]
set -eu
exec 2>&1

pemba=${1:-bin/pemba}
here=$(dirname "$0")
tuples=${DEMO_TUPLES:-100000}
work=$(mktemp -d)
server=
client=
cleanup() {
	for process in $client $server; do kill -9 "$process" 2>/dev/null || true; done
	rm -rf "$work"
}
trap cleanup EXIT
trap 'trap "" HUP; exit 130' HUP INT TERM

step() { printf '\n== %s\n' "$*"; }
run() {
	printf '$ pemba %s\n' "$*"
	"$pemba" "$@" || [ $? -eq 1 ] # exit status 1 means "denied", which is not a failure
}

# start ADDRESS starts the node and waits until it is ready.
start() {
	rm -f "$work/addr"
	"$pemba" serve --data-dir "$work/data" --listen "$1" --addr-file "$work/addr" --log-level warn &
	server=$!
	while [ ! -f "$work/addr" ]; do
		kill -0 "$server" || exit 1
		sleep 0.05
	done
	PEMBA_ADDR=$(cat "$work/addr")
	export PEMBA_ADDR
}

step "Start a node in a temporary directory"
start 127.0.0.1:0

step "Load the cloud example, and $tuples generated tuples in a tenant of their own"
run import "$here/cloud.yaml"
run bench --populate-only --tuples "$tuples"
run cluster status

step "Check permissions, and explain the results"
run check instance:web-1 delete user:olga
run why instance:web-1 delete user:olga
run why instance:web-1 get user:pat
run why folder:prod set_access_bindings user:eve

step "Check a conditional permission, without and with context"
run check folder:prod set_access_bindings user:nina
run check folder:prod set_access_bindings user:nina --context '{"source": "10.1.2.3"}'

step "Kill the node with -9 during writes"
seq 1 1000000 | sed 's/.*/group:crash#member@user:w&/' |
	"$pemba" tuple write - --batch-size 1 --print-tuples --timeout 30s >"$work/acknowledged" &
client=$!
written() { wc -l <"$work/acknowledged" | tr -d ' '; }
# await N waits until N writes of the client have been acknowledged.
await() {
	while [ "$(written)" -lt "$1" ]; do
		kill -0 "$client" 2>/dev/null || { echo "the client ended after $(written) acknowledged writes"; exit 1; }
		sleep 0.02
	done
}
await 200
kill -9 "$server"
wait "$server" 2>/dev/null || true
before=$(written)
echo "$before writes were acknowledged when the node died"

step "Restart it; the client continues by itself"
start "$PEMBA_ADDR"
await $((before + 200))
kill -INT "$client"
wait "$client" || true
client=
"$pemba" tuple read group:crash --latest | sort >"$work/stored"
sort "$work/acknowledged" >"$work/sorted"
lost=$(comm -23 "$work/sorted" "$work/stored" | wc -l | tr -d ' ')
echo "$(written) acknowledged, $(wc -l <"$work/stored" | tr -d ' ') stored, $lost acknowledged writes lost"
[ "$lost" -eq 0 ]

step "Ten seconds of load: 64 callers, uniformly random checks, none repeated"
run bench --op check --compare=false --callers 64 --duration 10s --rounds 1 --tuples "$tuples"

step "Compare checks with an echo request to the same server"
run bench --callers 64 --duration 1s --rounds 3 --tuples "$tuples"

step "Stop it"
kill -INT "$server"
wait "$server"
server=
echo "done"

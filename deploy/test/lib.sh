# What the scripts of "make integration ONLY=deploy" share.
set -Eeuo pipefail
trap 'echo "$0:$LINENO: failed: $BASH_COMMAND" >&2; tail -n 20 "$WORK"/*.log >&2' ERR

# expect WANT COMMAND... fails unless the command prints WANT.
expect() {
	local got
	got=$("${@:2}") || true
	[ "$got" = "$1" ] || { echo "${*:2}: got '$got', want '$1'" >&2 && return 1; }
}

# check_node waits for the node on the default port and asks what examples/docs.yaml allows.
check_node() {
	pemba cluster status --wait --timeout 2m >/dev/null
	expect allowed pemba check document:welcome view user:ben
}

# Helpers for the scripts that "make deploy-test" runs.
set -Eeuo pipefail
trap 'echo "$0:$LINENO: failed: $BASH_COMMAND" >&2; tail -n 20 "$WORK"/*.log >&2' ERR

# expect WANT COMMAND... fails unless the command prints WANT.
expect() {
	local got
	got=$("${@:2}") || true
	[ "$got" = "$1" ] || { echo "${*:2}: got '$got', want '$1'" >&2 && return 1; }
}

# check_node waits for the node on the default port and tests it with the policy in examples/docs.yaml.
check_node() {
	pemba cluster status --wait --timeout 2m >/dev/null
	expect allowed pemba check document:welcome view user:ben
}

#!/bin/sh
# Protects a file server with nginx and "pemba forward-auth", revokes a user's access, and keeps running until Ctrl-C.
# Usage: examples/gateway/run.sh [path of the pemba binary]. It needs nginx, curl and openssl, and uses five ports
# from PEMBA_FIRST_PORT, by default 8000.
set -eu

pemba=${1:-bin/pemba}
here=$(dirname "$0")
PATH=$PATH:/usr/sbin
for program in nginx curl openssl; do
	command -v $program >/dev/null || { echo "$0: install $program first" >&2; exit 1; }
done
port=${PEMBA_FIRST_PORT:-8000}
unset PEMBA_FIRST_PORT
gateway=127.0.0.1:$port backend=127.0.0.1:$((port + 1)) issuer=127.0.0.1:$((port + 2)) auth=127.0.0.1:$((port + 3)) node=127.0.0.1:$((port + 4))

dir=$(mktemp -d)
pids=
trap 'kill $pids 2>/dev/null || true; wait; rm -rf "$dir"' EXIT
trap 'trap "" HUP; exit 0' HUP INT TERM

# await runs a command until it succeeds, and gives up if one of the servers has exited.
await() {
	until "$@" >/dev/null 2>&1; do
		for pid in $pids; do
			kill -0 "$pid" 2>/dev/null || { cat "$dir/log" >&2; exit 1; }
		done
		sleep 0.1
	done
}

# The backend is a directory of files. It knows nothing about pemba.
mkdir -p "$dir/backend/documents" "$dir/issuer/.well-known"
echo "The plan: ship it." >"$dir/backend/documents/plan"
echo "The salaries." >"$dir/backend/documents/salaries"

# Two more files stand in for your identity provider, whose key signs a token for Ben.
base64url() { openssl base64 -A | tr '+/' '-_' | tr -d =; }
openssl genrsa -out "$dir/key" 2048 2>/dev/null
modulus=$(openssl rsa -in "$dir/key" -pubout -outform DER 2>/dev/null | tail -c 261 | head -c 256 | base64url)
printf '{"keys":[{"kty":"RSA","e":"AQAB","n":"%s"}]}' "$modulus" >"$dir/issuer/keys"
printf '{"issuer":"http://%s","jwks_uri":"http://%s/keys"}' "$issuer" "$issuer" >"$dir/issuer/.well-known/openid-configuration"
claims=$(printf '{"iss":"http://%s","aud":"documents-api","sub":"ben","exp":%s}' "$issuer" $(($(date +%s) + 86400)) | base64url)
token=$(printf '{"alg":"RS256"}' | base64url).$claims
token=$token.$(printf %s "$token" | openssl dgst -sha256 -sign "$dir/key" | base64url)

sed "s|https://login.example.com|http://$issuer|" "$here/routes.yaml" >"$dir/routes.yaml"
cat >"$dir/nginx.conf" <<CONFIG
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
  access_log off; client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  server { listen $backend; root backend; }
  server { listen $issuer; root issuer; }
$(sed "s|127.0.0.1:8000;|$gateway;|; s|//127.0.0.1:8080;|//$backend;|; s|127.0.0.1:50060;|$auth;|" "$here/nginx.conf")
}
CONFIG

"$pemba" serve --data-dir "$dir/data" --load "$here/policy.yaml" --listen "$node" --admin-addr off --addr-file "$dir/ready" >>"$dir/log" 2>&1 &
pids="$pids $!"
await test -s "$dir/ready"
"$pemba" forward-auth --routes "$dir/routes.yaml" --addr "$node" --listen "$auth" >>"$dir/log" 2>&1 &
pids="$pids $!"
nginx -p "$dir" -e stderr -c nginx.conf >>"$dir/log" 2>&1 &
pids="$pids $!"

fetch() { curl -s --noproxy '*' --path-as-is -H "Authorization: Bearer $token" "$@"; }
show() { printf 'Ben: GET %s -> %s\n' "$1" "$(fetch -o /dev/null -w '%{http_code}' "http://$gateway$1")"; }
await fetch -f "http://$gateway/documents/plan"
show /documents/plan
show /documents/salaries
show /documents/plan/..%2Fsalaries
echo "\$ $pemba tuple delete document:plan#viewer@user:ben"
"$pemba" tuple delete --addr "$node" document:plan#viewer@user:ben >/dev/null 2>&1
show /documents/plan
cat <<TRY

To give Ben access again, run in another terminal:

  $pemba tuple write --addr $node document:plan#viewer@user:ben
  curl -H 'Authorization: Bearer $token' http://$gateway/documents/plan

Ctrl-C stops everything.
TRY
wait

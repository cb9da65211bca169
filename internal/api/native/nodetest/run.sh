#!/bin/sh
# Runs test.js against a new node of the pemba binary that is given, with a schema. Needs node and npm.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
binary=$(realpath "$1")
work=$(mktemp -d)
trap 'kill $server 2>/dev/null; rm -rf "$work"' EXIT
"$binary" serve --data-dir "$work/data" --grpc-addr 127.0.0.1:0 --addr-file "$work/addr" --admin-addr off --load "$here/../../../../examples/docs.yaml" >"$work/log" 2>&1 &
server=$!
cp "$here/package.json" "$here/test.js" "$work"
(cd "$work" && npm install --silent --no-package-lock)
node "$work/test.js" "http://$(cat "$work/addr")" "$2"

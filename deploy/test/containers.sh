#!/usr/bin/env bash
# Runs the documentation's Docker commands and the Compose file inside lab.sh, where "docker" is Podman.
. deploy/test/lib.sh
IMAGE=images.example.com/pemba:v0.0.2
cd "$WORK"
ln -s "$DIST" dist
cp "$REPOSITORY/examples/docs.yaml" policy.yaml

# run_guide PAGE TEXT runs the documented commands with the version under test.
run_guide() { run_docs "$1" "$2" 's/0\.1\.0/0.0.2/g'; }

# stop CONTAINER expects a clean exit.
stop() {
	docker stop --time 30 "$1" >/dev/null
	expect 0 docker inspect --format '{{.State.ExitCode}}' "$1"
}

run_guide start/install.md "skopeo copy" >/dev/null

# A test node accepts any key.
container=$(run_guide guides/testing.md "docker run")
check_node
expect allowed pemba check document:welcome view user:ben --key any
docker stop --time 30 "$container" >/dev/null

# A secured node keeps its data in the volume.
pemba config init --hosts 10.77.0.1 --out cluster >/dev/null
cp -r cluster/n1 pemba-config
container=$(run_guide start/install.md pemba-config)
(
	export PEMBA_ADDR=10.77.0.1:50051 PEMBA_TLS_CA=cluster/ca.crt PEMBA_KEY_FILE=cluster/admin.key
	pemba cluster status --wait --timeout 2m >/dev/null
	pemba import policy.yaml
	stop "$container"
	container=$(run_guide start/install.md pemba-config)
	check_node
	docker exec "$container" pemba health
	stop "$container"
)

# The Compose file's nodes form a cluster, and keep their data. The lab has no images of Go, Prometheus or Grafana, so the
# released image replaces the build, and only the nodes start.
compose() { docker-compose --progress quiet --file "$REPOSITORY/deploy/compose/compose.yaml" "$@"; }
export PEMBA_ADDR=127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053
docker tag $IMAGE docker.io/library/pemba-n{1,2,3}
compose up --detach --no-build n1 n2 n3
pemba cluster status --wait --voters 3 --timeout 2m >/dev/null
pemba import policy.yaml
compose down
compose up --detach --no-build n1 n2 n3
check_node
compose down --volumes

# The files that Prometheus and Grafana mount exist, and Prometheus accepts its own.
mounted=$(compose config | grep -oP 'source: \K/.*')
xargs --delimiter '\n' cp --target-directory . <<<"$mounted"
promtool check config prometheus.yml >/dev/null

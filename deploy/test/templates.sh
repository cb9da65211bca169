#!/usr/bin/env bash
# Checks what the released chart renders. It needs no cluster.
. deploy/test/lib.sh
CHART=$DIST/pemba-0.0.2.tgz
EDGE='edges.a.tenants={t},edges.a.followKeySecret=k,edges.a.keysSecret=l'
SYNC='syncs.a.keySecret=k,syncs.a.databaseSecret=d'
DATABASE='database.existingSecret=d,replicas=2'

template() { helm template pemba "$CHART" -n authz --set image.repository=pemba "$@"; }

# render SETTINGS [TEMPLATE] stores the manifests in $manifests.
render() { manifests=$(template --set "$1" ${2:+--show-only "templates/$2.yaml"}); }

# count PATTERN prints the number of lines in $manifests that match.
count() { grep -cE -- "$1" <<<"$manifests"; }

# rejects VALID WRONG... fails unless the chart accepts the settings VALID, and rejects each WRONG setting on top of them.
rejects() {
	local wrong
	render "$1"
	for wrong in "${@:2}"; do
		! template --set "$1" --set "$wrong" >/dev/null 2>&1 || fail "the chart accepts $wrong"
	done
}

helm lint --quiet --strict "$CHART" --set image.repository=pemba
rejects replicas=3 replicas=2 replicas=8 replica=3 backup.to=/backups backup.interval=1d restore.identitySecret=x \
	'tls.existingSecret=x,tls.extraNames={y}' 'tls.extraNames={10.0.0.1}' resources.limit.memory=1Gi storage.size=0Gi \
	podSecurityContext.runAsUser=0 podSecurityContext.user=1 affinity.node=1 'commonLabels.app\.kubernetes\.io/name=x' \
	syncs.a.keySecret=k "$SYNC,syncs.a.replica=1" 'database.preloadTenants={a}' 'extraArgs={--database=postgres://}'
rejects "$EDGE" edges.a.tenants=null edges.a.tenant=t 'edges.a.permissions={view}' 'edges.a.follow={a:1}' tls.existingSecret=t \
	tls.existingSecret=t,edges.a.tlsSecret=t 'edges.a.tlsSecret=e,edges.a.extraNames={y}' edges.a.keysSecret=null \
	edges.a.keysSecret= keys.existingSecret=l edges.a.keysSecret=pemba-keys
rejects "$DATABASE" nonvoters=1 backup.to=s3://b/p restore.from=s3://b/p storage.size=1Ti storage.storageClassName=fast \
	'database.preloadTenants={a*b}'

# Edges and sync followers get only ca.crt from the nodes' Secret, and never the nodes' keys file.
for name in edges syncs; do
	render "$EDGE,$SYNC,monitoring.enabled=true" $name
	expect 1 count 'secretName: "?pemba-tls'
	expect 1 count 'items: \[\{key: ca.crt, path: ca.crt\}\]'
	expect 0 count pemba-keys
	expect 1 count 'kind: PodMonitor'
done

# An edge's certificate is valid for its Service, and cannot authenticate it as a node.
render "$EDGE" edges
expect 1 count '- pemba-edge-a.authz.svc.cluster.local'
expect 1 count 'usages: \[digital signature, server auth\]'

# Each kind of pod gets only its own annotations.
annotations=podAnnotations.for=statefulsets,edges.a.podAnnotations.for=edges,syncs.a.podAnnotations.for=syncs,rolloutCheck.podAnnotations.for=rollout-check
for name in statefulsets edges syncs rollout-check; do
	render "$EDGE,$SYNC,$annotations" $name
	expect "for: $name" grep -oE 'for: [a-z-]+' <<<"$manifests"
done

# Without the hook, the chart still records its state, so that the hook can be turned on later.
render rolloutCheck.enabled=false rollout-check
expect "kind: ConfigMap" grep ^kind: <<<"$manifests"

# With a database, nothing of Raft remains.
render "$DATABASE,monitoring.enabled=true,monitoring.alerts=false"
expect 1 count 'kind: PodMonitor'
expect 0 count 'StatefulSet|clusterIP|ServiceMonitor|voter|7070|/data\}|--data-dir|--join|--node-tls'

# The alerts are valid, and read only the metrics of their own release.
render monitoring.enabled=true monitoring
sed -n '/^  groups:/,$p' <<<"$manifests" >"$WORK/rules.yml"
promtool check rules "$WORK/rules.yml" >/dev/null
grep -q 'pemba_.*{namespace="authz"' "$WORK/rules.yml"
expect "" grep -P '\bpemba_\w+\b(?!\{namespace="authz")' "$WORK/rules.yml"

# As a subchart, it follows its parent's condition and global values.
parent=$WORK/platform
install -D "$CHART" "$parent/charts/pemba.tgz"
echo '{apiVersion: v2, name: platform, version: 1.0.0, dependencies: [{name: pemba, version: "*", condition: pemba.enabled}]}' >"$parent/Chart.yaml"
{
	echo 'global: {region: north, imageRegistry: mirror.example.com, imagePullSecrets: [first, {name: second}]}'
	echo 'pemba:'
	sed 's/^/  /' deploy/test/values/extras.yaml
} >"$parent/values.yaml"
manifests=$(helm template shop "$parent" --set pemba.enabled=false)
expect 0 count ^kind:

# Every object has the common label and annotation. So do the pods of the four workloads and of the hook.
manifests=$(helm template shop "$parent" --set pemba.enabled=true,pemba.monitoring.enabled=true,pemba.tls.existingSecret=)
for common in 'team: authz' 'owner: ann'; do
	expect "$(count ^kind:)" count "^    $common"
	expect 5 count "^        $common"
done
for line in 'image: "mirror.example.com/team/pemba:v1"' 'name: first' 'name: second'; do
	expect 5 count "$line"
done
for line in 'name: collector' 'name: prepare' 'mountPath: /logs' 'name: EXTRA' 'topologyKey: rack' 'topologyKey: kubernetes.io/hostname'; do
	expect 4 count "$line"
done

#!/usr/bin/env bash
# Runs the drills inside lab.sh, which has no access to public images.
. deploy/test/lib.sh

# build_postgres_image builds a substitute for the official image from this machine's PostgreSQL and a few shell commands.
build_postgres_image() {
	local root=$WORK/postgres bin programs
	bin=$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
	programs=("$bin"/{initdb,postgres,psql,pg_isready} "$bin"/../lib/{plpgsql,dict_snowball}.so /bin/{sh,cat,chmod,sleep})
	mkdir -p "$root/etc"
	cp --parents --dereference "${programs[@]}" $(ldd "${programs[@]}" | grep -oP '\s\K/\S+' | sort -u) "$root"
	cp --parents --recursive /usr/share/postgresql /usr/share/zoneinfo/{UTC,Etc} "$root"
	echo postgres:x:999:999::/:/bin/sh >"$root/etc/passwd"
	tar -c -C "$root" . | docker import -q -c "ENV PATH=$bin:/bin" - "$DRILL_POSTGRES_IMAGE" >/dev/null
	docker push -q "$DRILL_POSTGRES_IMAGE"
	rm -r "$root"
}

# import_image ARCHIVE does on each machine what "kind load image-archive" does on each node.
import_image() {
	local machine
	for machine in "$LAB"/m[0-9]; do
		sudo "$(command -v ctr)" --address "$machine/run/containerd/containerd.sock" --namespace k8s.io images import --all-platforms --digests "$1" || return
	done
}

export -f import_image
export DRILL_KUBECONFIG=$LAB/kubeconfig DRILL_LOAD_IMAGE=import_image DRILL_POSTGRES_IMAGE=images.example.com/postgres:lab
build_postgres_image
exec deploy/test/drills.sh

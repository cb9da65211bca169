#!/usr/bin/env bash
# Builds releases for this machine with the release tool $1, and tests them. PARTS selects the
# tests. "make deploy-test" runs this script.
set -euo pipefail
tool=$(realpath "$1")
cd "$(dirname "$0")/../.."
PATH=$PATH:/usr/sbin
PARTS=${PARTS:-workflows reproducible packages image secured containers templates chart publish}

# reject MESSAGE ends the run before it has built anything.
reject() {
	echo "$0: $1; see deploy/README.md" >&2
	exit 2
}

require() {
	local program
	for program; do
		command -v "$program" >/dev/null || reject "the test '$part' needs $program"
	done
}

require_root() { [ $EUID = 0 ] || reject "the test '$part' needs root"; }

# An empty DRILL_KUBECONFIG counts as set. It is then an error, and does not start the lab.
has_own_cluster() { [ -n "${DRILL_KUBECONFIG+set}" ]; }

[ "$(uname)" = Linux ] || reject "the tests run Linux binaries, so they need Linux"
for part in $PARTS; do
	case $part in
	workflows) require actionlint ;;
	reproducible) ;;
	packages) require_root && require mmdebstrap systemd-analyze rpm ip ;;
	image) require_root && require buildah ip ;;
	secured) require_root && require ip curl ;;
	containers) require_root && require podman skopeo docker-compose promtool ;;
	templates) require helm promtool ;;
	chart)
		require helm kubectl openssl
		if ! has_own_cluster; then
			[ $EUID = 0 ] || reject "the test 'chart' needs root, or a throwaway cluster in DRILL_KUBECONFIG"
			require /usr/lib/postgresql/*/bin/postgres
		fi
		;;
	publish) require_root && require podman skopeo helm kubectl gh jq twine verdaccio rpm2archive /usr/bin/python3 ;;
	*) reject "there is no test '$part'" ;;
	esac
done

# The user nobody must be able to read the releases.
umask 022
work=$(mktemp -d)
chmod 755 "$work"
trap 'jobs -pr | xargs --no-run-if-empty kill; wait; rm -rf "$work"' EXIT
export ARCH=$(go env GOARCH) DIST=$work/dist OLD=$work/old DEBIAN=$PWD/bin/debian.tar
release() { "$tool" -version "$1" -commit 0123abc -platforms "linux/$ARCH" -time 1700000000 -out "$2" >/dev/null; }
release v0.0.2 "$DIST"
tar -xzf "$DIST/pemba_0.0.2_linux_$ARCH.tar.gz" -C "$work" --strip-components 1
PATH=$work:$PATH

# copy_sources DIR copies the working tree, without the files that git ignores.
copy_sources() {
	mkdir "$1"
	git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -xm --no-same-owner -C "$1"
	chmod -R a+rX "$1"
}

# The user nobody may be unable to read the repository, so its tests run in this copy.
sources=$work/sources
copy_sources "$sources"

# as_nobody COMMAND... runs a command as an ordinary user with empty caches, who uses the caller's Go version and package sources.
as_nobody() {
	chown nobody "$WORK"
	install -d -o nobody "$WORK/home"
	setpriv --reuid nobody --regid nogroup --clear-groups env --chdir "$sources" -u GOCACHE -u GOMODCACHE -u GOPATH -u GOROOT -u XDG_CACHE_HOME \
		-u XDG_CONFIG_HOME HOME="$WORK/home" GOTOOLCHAIN="$(go env GOVERSION)" GOPROXY="$(go env GOPROXY)" GOSUMDB="$(go env GOSUMDB)" \
		npm_config_registry="$(npm config get registry)" "$@"
}

# release_old builds the version that the tests upgrade from.
release_old() { [ -d "$OLD" ] || release v0.0.2-rc.1 "$OLD"; }

# isolated runs a test in its own network, mount and process namespaces.
isolated() {
	unshare --net --mount --pid --kill-child --mount-proc sh -c 'ip link set lo up && mount -t tmpfs tmpfs /dev/shm && "$@"' sh "$@"
}

# supervised runs a test as a job. If this script is interrupted, it then stops the test and waits for its cleanup.
supervised() {
	"$@" &
	wait $!
}

# in_lab MACHINES COMMAND... runs a test in the lab.
in_lab() { MACHINES=$1 supervised deploy/test/lab.sh env --chdir "$sources" DIST="$DIST" OLD="$OLD" DRILLS="${DRILLS:-}" WORK=/var/tmp "${@:2}"; }

for part in $PARTS; do
	echo "== $part"
	start=$SECONDS
	export WORK=$(mktemp -d -p "$work")
	chmod 755 "$WORK"
	case $part in
	workflows) actionlint .github/workflows/*.yml ;;
	reproducible)
		(cd "$DIST" && sha256sum --check --quiet SHA256SUMS)
		grep -q ' pemba-0.0.2.vsix$' "$DIST/SHA256SUMS" || { echo "$0: the release lacks the VS Code extension" >&2; exit 1; }
		copy_sources "$work/copy"
		(cd "$work/copy" && umask 077 && TZ=Asia/Tokyo release v0.0.2 "$work/again")
		diff "$DIST/SHA256SUMS" "$work/again/SHA256SUMS"
		;;
	packages)
		release_old
		[ -f "$DEBIAN" ] || { mmdebstrap --quiet --variant=essential --include=passwd,systemd stable "$work/debian.tar" && mv "$work/debian.tar" "$DEBIAN"; }
		isolated deploy/test/packages.sh
		;;
	image) isolated deploy/test/image.sh ;;
	secured) isolated python3 -B deploy/test/secured.py ;;
	containers) in_lab 0 deploy/test/containers.sh ;;
	templates) deploy/test/templates.sh ;;
	chart)
		release_old
		CGO_ENABLED=0 go build -ldflags '-s -w' -o "$work/load" ./deploy/test/load
		if has_own_cluster; then
			supervised deploy/test/drills.sh
		else
			in_lab 3 deploy/test/drills-in-lab.sh
		fi
		;;
	publish)
		as_nobody /usr/bin/python3 -B deploy/test/publish.py build "$WORK"
		in_lab 1 /usr/bin/python3 -B deploy/test/publish.py publish "$WORK"
		;;
	esac
	echo "== $part passed in $((SECONDS - start)) s"
done

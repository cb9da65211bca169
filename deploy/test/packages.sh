#!/usr/bin/env bash
# Installs, upgrades and removes the deb and the rpm in a chroot of Debian.
. deploy/test/lib.sh

# inside COMMAND... runs a command in the chroot.
inside() { chroot "$root" /usr/bin/env PATH=/usr/sbin:/usr/bin "$@"; }

# pemba runs the installed CLI as an ordinary user.
pemba() { chroot --userspec nobody:nogroup "$root" /usr/bin/env -i /usr/bin/pemba "$@"; }

# serve starts the command of the systemd unit, as the user that the unit names.
serve() {
	chroot --userspec pemba:pemba "$root" $(sed -n 's/^ExecStart=//p' "$root/usr/lib/systemd/system/pemba.service") "$@" >>"$WORK/node.log" 2>&1 &
}

deb_install() { cp "$1" "$root/tmp/pemba.deb" && inside dpkg --install /tmp/pemba.deb; }
deb_remove() { inside dpkg --purge pemba; }
# Skip the dependency check, because rpm cannot see the packages that dpkg has installed.
rpm_install() { rpm --root "$root" --upgrade --nodeps "$1"; }
rpm_remove() { rpm --root "$root" --erase pemba; }

for format in deb rpm; do
	root=$WORK/$format
	mkdir "$root" && tar -xf "$DEBIAN" -C "$root" --exclude ./dev/'*'
	mount --rbind /dev "$root/dev" && mount -t proc proc "$root/proc"
	cp examples/docs.yaml "$root/tmp"

	${format}_install "$OLD"/*.$format >>"$WORK/$format.log" 2>&1
	expect $'root:pemba 750\nroot:pemba 640\npemba:pemba 700' inside stat -c '%U:%G %a' /etc/pemba /etc/pemba/pemba.yaml /var/lib/pemba
	inside bash -c '. /usr/share/bash-completion/completions/pemba && complete -p pemba' >/dev/null
	systemd-analyze verify --recursive-errors no --root "$root" pemba.service
	systemd-analyze security --offline true --root "$root" --threshold 25 pemba.service | tail -n 1
	inside systemctl enable --quiet pemba
	serve --load /tmp/docs.yaml
	check_node

	echo "history-retention: 2h" >>"$root/etc/pemba/pemba.yaml"
	${format}_install "$DIST"/*.$format >>"$WORK/$format.log" 2>&1
	grep -q history-retention "$root/etc/pemba/pemba.yaml"
	expect enabled inside systemctl is-enabled pemba
	pemba version | grep -F 'v0.0.2 (commit 0123abc,'
	kill $! && wait $!
	serve
	check_node
	kill $! && wait $!

	${format}_remove >>"$WORK/$format.log" 2>&1
	expect "" find "$root/usr/bin" "$root/etc/systemd" "$root/usr/lib/systemd" -name 'pemba*'
	${format}_install "$DIST"/*.$format >>"$WORK/$format.log" 2>&1
	serve
	check_node
	kill $! && wait $!
	echo "$format: installed, upgraded and removed; the data is still there"
done

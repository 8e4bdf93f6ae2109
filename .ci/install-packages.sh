#!/bin/sh
# Installs Debian packages without starting or enabling their services. The tests and demos start their own servers.
# Services that the machine had before stay as they are.
#
# Usage, as root: install-packages.sh PACKAGE...
set -eu

root=${DPKG_ROOT-}
policy=$root/usr/sbin/policy-rc.d

# boot_links lists the links that make systemd or System V init start a service.
boot_links() {
	for link in "$root"/etc/systemd/system/*.wants/* "$root"/etc/rc2.d/S*; do
		[ ! -e "$link" ] || echo "$link"
	done
}

# service_of LINK prints the name of a unit or init script. A script's sequence number may change during an installation.
service_of() {
	set -- "${1##*/}"
	echo "${1#S[0-9][0-9]}"
}

# disable_new_services also stops them, because the machine's own policy may have let them start.
disable_new_services() {
	boot_links | while read -r link; do
		name=$(service_of "$link")
		if echo "$before" | grep -qxF "$name"; then continue; fi
		echo "Disabling $name"
		case $link in
		*.wants/*)
			rm -f "$link"
			[ ! -d "$root/run/systemd/system" ] || systemctl stop "$name" || true
			;;
		*)
			update-rc.d "$name" disable
			invoke-rc.d --quiet "$name" stop || true
			;;
		esac
	done
}

finish() {
	status=$?
	disable_new_services || status=1
	[ -z "$own_policy" ] || rm -f "$policy"
	exit "$status"
}

if ! command -v apt-get >/dev/null; then
	echo "This system has no apt-get. Install its equivalents of these Debian packages: $*" >&2
	exit 1
fi
apt-get update -q

before=$(boot_links | while read -r link; do service_of "$link"; done)
own_policy=
trap finish EXIT
trap 'exit 1' HUP INT TERM

# A policy that exits with 101 forbids the packages' scripts to start a service.
if [ ! -e "$policy" ]; then
	own_policy=yes
	printf '#!/bin/sh\nexit 101\n' >"$policy"
	chmod 755 "$policy"
fi
apt-get install -q -y --no-install-recommends "$@"

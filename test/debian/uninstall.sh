# What `shoal uninstall` must leave as it was. Sourced after check.sh, with the real systemd or by test/e2e/upgrade/uninstall_test.go.

# machine_state prints it, without what changes by itself.
machine_state() {
	ip -brief link | cut -d' ' -f1 | cut -d@ -f1
	for family in -4 -6; do
		ip $family rule
		ip $family route show table all | grep -v 'fe80:\|ff00::' | sed 's/ expires [^ ]*//; s/ linkdown//'
	done
	! command -v nft >/dev/null || nft --stateless list ruleset 2>/dev/null
	(cd /proc/sys/net && grep -rs . ipv4/ip_forward ipv4/conf ipv6/conf | grep -v '/mtu:' | sort)
	cut -d' ' -f5 /proc/self/mountinfo | grep -v '^/run/user/\|^/run/credentials/\|binfmt_misc' | sort
	for process in $(grep -ls '^Name:.\(shoal\|runc\|containerd-shim\)' /proc/[0-9]*/status | cut -d/ -f3); do
		[ "$(readlink "/proc/$process/ns/net")" != "$(readlink /proc/self/ns/net)" ] || cat "/proc/$process/comm"
	done
	find /usr/local /var/lib/shoal/ -mindepth 1 2>/dev/null | sort
	find /etc /run /usr/bin /usr/lib/ /usr/share /var/lib/dpkg /var/lib/systemd -maxdepth 4 -path /etc/apt -prune -o \
		\( -name '*shoal*' -o -path /run/wireguard \) -print 2>/dev/null | sort
	getent group shoal
	grep -s docker-default /sys/kernel/security/apparmor/profiles
	systemctl list-units --state=active,failed --plain --no-legend 'shoal*' 2>/dev/null
	true
}

# check_uninstall FILE [OPTION...] purges Shoal. FILE has machine_state from before its installation.
check_uninstall() {
	before=$1
	shift
	containers=$(shoal ps --all --quiet --no-trunc 2>/dev/null)

	report=$(shoal uninstall --purge --yes "$@" 2>&1)
	echo "$report"
	hash -r
	case $report in *"Shoal is uninstalled.") ;; *) echo "FAILED: uninstall"; exit 1 ;; esac

	machine_state | diff "$before" - || { echo "FAILED: the machine is not as it was"; exit 1; }
	for id in $containers; do
		[ -z "$(find /sys/fs/cgroup -name "*$id*" 2>/dev/null)" ] || { echo "FAILED: $id has a cgroup"; exit 1; }
	done
	echo "ok: the machine is as it was"
}

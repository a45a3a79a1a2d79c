#!/bin/sh
# On a purge, kills the containers and deletes the data and the configuration. rpm has no purge.
set -e

# kill_tree PID kills a process and its descendants.
kill_tree() {
	kill -STOP "$1" 2>/dev/null || return 0
	for child in $(grep -ls "^PPid:[[:space:]]*$1\$" /proc/[0-9]*/status | cut -d/ -f3); do
		kill_tree "$child"
	done
	kill -KILL "$1" 2>/dev/null || true
}

# kill_programs kills Shoal's installed programs, and with the shims their containers. A process in another mount
# namespace belongs to another installation.
kill_programs() {
	namespace=$(readlink /proc/self/ns/mnt)
	ours=' /usr(/local)?/bin/(shoald|shoal-edge|shoal-wireguard|containerd-shim-shoal-v1)([ .]|$)'
	for pid in $(find /proc/[0-9]*/exe -printf '%p %l\n' 2>/dev/null | grep -E "$ours" | cut -d/ -f3); do
		if [ "$(readlink "/proc/$pid/ns/mnt")" = "$namespace" ]; then
			kill_tree "$pid"
		fi
	done
}

# mounts_below DIR prints mount points in the kernel's escaped form, parents first.
mounts_below() {
	cut -d' ' -f5 /proc/self/mountinfo | sed 's/\\/\\0/g' | sort | while read -r escaped; do
		case $(printf %b "$escaped") in "$1"/*) printf '%s\n' "$escaped" ;; esac
	done
}

# delete_tree DIR deletes a directory, but nothing that is mounted in it, such as a volume on an NFS server.
delete_tree() {
	[ -d "$1" ] || return 0
	if [ -L "$1" ]; then # its target may hold other files, too
		echo "$1 is a link, so $(readlink "$1") is kept. Delete it yourself, after a reboot."
		return
	fi
	dir=$(readlink -f "$1")

	mounts_below "$dir" | while read -r escaped; do
		point=$(printf %b "$escaped")
		# Private first, or unmounting a recursive bind would spread to its source.
		{ mount --make-rprivate "$point" && umount --lazy "$point"; } 2>/dev/null || true
	done

	if [ -n "$(mounts_below "$dir")" ]; then
		echo "Cannot unmount everything in $dir. Reboot and purge again." >&2
		exit 1
	fi

	find "$dir" -xdev -mindepth 1 -delete
	rmdir "$dir" 2>/dev/null || true # it may be a mount point itself
}

# release_ports deletes Shoal's nftables tables and tunnels, which would hold the published ports and that of VXLAN.
release_ports() {
	nft list tables 2>/dev/null | while read -r _ family name; do
		case $name in shoal | shoal_vip) nft delete table "$family" "$name" ;; esac
	done

	for name in $(ip -brief link show type vxlan 2>/dev/null | grep -o '^shoal-[^ @]*'); do
		ip link delete "$name"
	done
}

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

[ "$1" = purge ] || exit 0

if [ -e /usr/local/bin/shoald ] || command -v shoald >/dev/null; then
	echo "Another installation of Shoal uses the data and the configuration. They are kept."
	exit 0
fi

kill_programs
release_ports
delete_tree /run/shoal
delete_tree /var/lib/shoal

data_root=$(sed -n 's/.*"data-root" *: *"\([^"]*\)".*/\1/p' /etc/shoal/daemon.json 2>/dev/null || true)
if [ -n "$data_root" ] && [ "$data_root" != /var/lib/shoal ]; then
	echo "The data-root $data_root is kept. Delete it yourself, after a reboot."
fi

rm -f /etc/shoal/daemon.json
rmdir /etc/shoal 2>/dev/null || true

#!/bin/sh
# systemd.sh CGROUP RUN-DIRECTORY DAEMON --config-file FILE boots Debian 13 on a lab host, with systemd as PID 1 and
# only cgroup v2. systemd starts shoald from Shoal's unit, or the peer if DAEMON is named dockerd or podman.
#
# The host shares this machine's kernel. It cannot set the clock, load modules, or change any sysctl but those of its
# own network namespace.
set -eu
cgroup=$1 run=$2 daemon=$3 config=$5
project=$(realpath "$(dirname "$0")/..")
host=$(dirname "$config")
root=$host/systemd/root

# join_cgroup moves this process to the host's cgroup, and passes all controllers down to it.
join_cgroup() {
	mkdir -p "$cgroup"
	for parent in "$cgroup/../.." "$cgroup/.."; do
		for controller in $(grep -owE 'cpu|cpuset|io|memory|pids' "$parent/cgroup.controllers"); do
			echo "+$controller" >"$parent/cgroup.subtree_control"
		done
	done
	echo 0 >"$cgroup/cgroup.procs"
}

share() { mkdir -p "$root$1" && mount --bind "$1" "$root$1"; }

mount_root() {
	mkdir -p "$root" "$host/systemd/disk" "$host/systemd/work"
	mount -t overlay -o "lowerdir=$project/bin/systemd-host,upperdir=$host/systemd/disk,workdir=$host/systemd/work" \
		overlay "$root"

	mount -t proc proc "$root/proc"
	mount --bind "$root/proc/sys" "$root/proc/sys"
	mount --bind "$root/proc/sys/net" "$root/proc/sys/net"
	mount -o remount,bind,ro "$root/proc/sys"
	mount -t sysfs sysfs "$root/sys"
	mount -o remount,bind,ro "$root/sys"
	mount -t cgroup2 cgroup2 "$root/sys/fs/cgroup"

	mount -t tmpfs -o mode=755 tmpfs "$root/dev"
	cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty "$root/dev"
	mkdir "$root/dev/pts" && mount -t devpts -o newinstance,ptmxmode=666 devpts "$root/dev/pts"
	ln -s pts/ptmx "$root/dev/ptmx"

	mount -t tmpfs -o mode=755 tmpfs "$root/run"
	share "$(dirname "$host")"
	share "$(dirname "$daemon")"
	share "$run"
	[ "$(basename "$daemon")" != podman ] || share "$project/bin"
}

offline_systemctl() { chroot "$root" systemctl --quiet --root=/ "$@"; }

# enable_daemon keeps the daemon's own unit, but for its paths.
enable_daemon() {
	units=$root/etc/systemd/system
	case $(basename "$daemon") in
	dockerd) unit=docker.service command="/usr/sbin/dockerd --containerd=/run/containerd/containerd.sock" ;;
	podman) unit=podman.service command=$daemon ;;
	*)
		unit=shoal.service command=$daemon
		sed 's|@PREFIX@|/usr/local|' "$project/dist/shoal.service" >"$units/$unit"
		;;
	esac

	offline_systemctl enable $unit
	offline_systemctl mask tmp.mount # it would hide a clone in /tmp
	offline_systemctl mask podman-restart.service podman-auto-update.service podman-clean-transient.service
	[ $unit = podman.service ] || offline_systemctl mask podman.service podman.socket
	[ $unit = docker.service ] || offline_systemctl mask docker.service docker.socket containerd.service

	mkdir -p "$units/$unit.d"
	printf '%s\n' '[Service]' 'ExecStart=' "ExecStart=$command --config-file $config" \
		"StandardOutput=append:$host/shoald.log" >"$units/$unit.d/lab.conf"
	rm -f "$host/shoald.pid" # dockerd would believe a reused PID
}

case ${STEP:-enter} in
enter) STEP=join exec unshare --pid --fork --kill-child --ipc --mount --propagation private "$0" "$@" ;;
join)
	join_cgroup
	STEP=boot exec unshare --cgroup "$0" "$@"
	;;
boot)
	mount_root
	enable_daemon
	cd "$root" && pivot_root . mnt && cd / && hash -r
	umount --lazy /mnt
	mount --make-rshared / # as systemd does outside of containers
	exec env -i container=shoal-lab /usr/bin/setpriv --bounding-set -sys_time,-sys_module,-syslog /usr/lib/systemd/systemd
	;;
esac

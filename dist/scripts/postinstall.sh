#!/bin/sh
# Starts the daemon after an installation and restarts it after an upgrade. Containers run on.
set -e

case $1 in
configure | [1-9]) ;;
*) exit 0 ;;
esac

getent group shoal >/dev/null || groupadd --system shoal

# The package does not own this file, so that an upgrade never asks about the administrator's changes.
[ -e /etc/shoal/daemon.json ] || install -D -m 0644 /usr/share/shoal/daemon.json /etc/shoal/daemon.json

# What preremove.sh kept for a purge.
rm -f /usr/lib/shoal/shoald
rmdir /usr/lib/shoal 2>/dev/null || true

if [ -e /sys/fs/selinux/enforce ]; then
	/usr/bin/shoal setup --selinux load || echo "Shoal's files have no SELinux labels. See: shoal doctor" >&2
fi

action=try-restart
if [ -e /run/shoal.installing ]; then
	action=restart
	if command -v systemctl >/dev/null; then
		systemctl enable shoal.service || true # the unit may be masked
	fi
	rm /run/shoal.installing
fi

if [ ! -d /run/systemd/system ]; then
	echo "systemd is not running, so start or restart shoald yourself."
	exit 0
fi

systemctl daemon-reload

# Debian's wrapper obeys policy-rc.d.
invoke=$(command -v deb-systemd-invoke || echo systemctl)
$invoke $action shoal.service || echo "Shoal is installed, but shoald did not start. See: journalctl -u shoal" >&2

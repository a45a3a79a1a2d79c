#!/bin/sh
# Stops the daemon before a removal. Containers run on.
set -e

case $1 in
remove | 0) ;;
*) exit 0 ;;
esac

if command -v systemctl >/dev/null; then
	systemctl disable shoal.service || true
fi

if [ -d /run/systemd/system ]; then
	invoke=$(command -v deb-systemd-invoke || echo systemctl)
	$invoke stop shoal.service || true
fi

[ ! -e /etc/shoal/shoal.cil ] || /usr/bin/shoal setup --selinux remove || true

# dpkg does not say yet whether a purge follows, and by then it has deleted the programs. A link takes no more room.
if [ "$1" = remove ] && [ -e /usr/bin/shoald ]; then
	mkdir -p /usr/lib/shoal
	ln -f /usr/bin/shoald /usr/lib/shoal/shoald 2>/dev/null || cp /usr/bin/shoald /usr/lib/shoal/shoald
fi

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

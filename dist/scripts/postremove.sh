#!/bin/sh
# On a purge, ends the containers, clears the network, and deletes the data and the configuration, as `shoal uninstall
# --purge` does. rpm has no purge.
set -e

if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi

# The daemon makes this link for the containers of an older one.
if [ ! -e /usr/bin/runc ] && [ "$(readlink /usr/bin/runc)" = shoal-runc ]; then
	rm /usr/bin/runc
fi

kept=/usr/lib/shoal # by preremove.sh
[ "$1" = purge ] && [ -e $kept/shoald ] || exit 0

if [ -e /usr/local/bin/shoald ] || command -v shoald >/dev/null; then
	echo "Another installation of Shoal uses the data and the configuration. They are kept."
else
	$kept/shoald teardown --purge
fi

rm $kept/shoald
rmdir $kept 2>/dev/null || true

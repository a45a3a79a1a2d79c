#!/bin/sh
# Installs the Debian packages that are missing. Each argument is COMMAND-OR-FILE:PACKAGE.
set -eu

missing=
for need; do
	what=${need%%:*} package=${need##*:}
	if [ "$package" = busybox-static ]; then
		# The package busybox has the same command, but it would not run in an empty image.
		[ -x /bin/busybox ] && ! ldd /bin/busybox >/dev/null 2>&1 && continue
	elif command -v "$what" >/dev/null || [ -e "$what" ]; then
		continue
	fi
	missing="$missing $package"
done
[ -n "$missing" ] || exit 0

if ! command -v apt-get >/dev/null; then
	echo "Missing:$missing. This is no Debian: please install them with your own package manager." >&2
	exit 1
fi
if [ "$(id -u)" != 0 ]; then
	echo "Missing:$missing. Please run: sudo apt-get install --no-install-recommends$missing" >&2
	exit 1
fi

echo "Installing$missing"
install() { DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends $missing >/dev/null; }
install 2>/dev/null || { apt-get update -qq && install; }

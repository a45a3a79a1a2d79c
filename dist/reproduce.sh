#!/bin/sh
# Runs `make packages` for the last commit in two clones, and fails unless every file is the same. The builds differ in
# their directory, umask, time zone and time. The second has an empty build cache, unless REUSE_CACHE is set.
set -eu

[ -z "$(git status --porcelain)" ] || echo "Uncommitted changes are left out."
commit=$(git rev-parse HEAD)
key=${SIGNING_KEY:+$(realpath "$SIGNING_KEY")}
work=$(mktemp -d)
first=$work/first second=$work/another/second-clone

# build DIRECTORY UMASK ZONE
build() (
	echo "Building in $1."
	umask "$2"
	git clone -q --no-checkout . "$1"
	git -C "$1" checkout -q "$commit"
	TZ=$3 make -s -C "$1" packages SIGNING_KEY="$key" >/dev/null
)

trap 'rm -rf "$work"' EXIT
trap 'exit 1' HUP INT TERM
build "$first" 022 UTC0
[ -n "${REUSE_CACHE:-}" ] || export GOCACHE="$work/cache"
build "$second" 077 JST-9

if ! diff -rq "$first/dist/out" "$second/dist/out" >&2; then
	trap - EXIT
	echo "The builds differ. They are kept in $work." >&2
	exit 1
fi

cat "$first/dist/out/SHA256SUMS"
echo "Both builds are the same."

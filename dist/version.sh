#!/bin/sh
# Prints the version of the checkout in the current directory. Later commits get higher versions.
#
#   at the tag v1.2.3                1.2.3
#   5 commits after it               1.2.4-dev.5+HASH
#   5 commits after v1.3.0-rc.1      1.3.0-rc.1.dev.5+HASH
#   5 commits and no tag yet         0.1.0-dev.5+HASH
set -eu

if ! hash=$(git rev-parse --short HEAD 2>/dev/null); then
	echo 0.0.0-dev
	exit
fi

# The highest tag, not the nearest: a candidate and its release may name the same commit.
tag=$(git -c versionsort.suffix=- tag --merged HEAD --sort=v:refname --list 'v[0-9]*.[0-9]*.[0-9]*' | tail -n 1)
if [ -z "$tag" ]; then
	echo "0.1.0-dev.$(git rev-list --count HEAD)+$hash"
	exit
fi

commits=$(git rev-list --count "$tag..HEAD")
version=${tag#v}
case $commits,$version in
0,*) echo "$version" ;;
*-*) echo "$version.dev.$commits+$hash" ;;
*) echo "${version%.*}.$((${version##*.} + 1))-dev.$commits+$hash" ;;
esac

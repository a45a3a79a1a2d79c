#!/bin/sh
# Prints the version of the checkout in the current directory. Later commits get higher versions.
#
#   The file has   and was changed    The version is
#   1.2.3-dev      5 commits ago      1.2.3-dev.5+HASH
#   1.2.3          by this commit     1.2.3
#   1.2.3          5 commits ago      1.2.4-0.dev.5+HASH, which is below 1.2.4-dev.0
#   1.3.0-rc.1     5 commits ago      1.3.0-rc.1.dev.5+HASH
#
# Where the history does not reach that change, the version is the file's with +HASH, or +source outside a clone.
# Uncommitted changes add .dirty and their own hash, so that `shoal upgrade` tells two such builds apart.
set -eu

file=internal/lib/release/VERSION
read -r version <$file

print_edits() {
	git diff --binary --no-ext-diff HEAD
	git ls-files -oz --exclude-standard | xargs -0 cksum /dev/null
}

changed=$(git log -1 --format=%H -- $file 2>/dev/null) || true
if [ -z "$changed" ]; then
	echo "$version+source"
	exit
fi

build=$(git rev-parse HEAD | cut -c1-8)
dirty=$(git status --porcelain --untracked-files=normal)
if [ -n "$dirty" ]; then
	build=$build.dirty.$(print_edits 2>&1 | git hash-object --stdin | cut -c1-8)
fi

# The first commit of a shallow clone seems to have added every file.
if grep -qs "$changed" "$(git rev-parse --git-path shallow)" || ! git diff --quiet HEAD -- $file; then
	echo "$version+$build"
	exit
fi

commits=$(git rev-list --count "$changed..HEAD")
case $commits,$version in
*-dev) echo "$version.$commits+$build" ;;
0,*) echo "$version${dirty:++$build}" ;;
*-*) echo "$version.dev.$commits+$build" ;;
*) echo "${version%.*}.$((${version##*.} + 1))-0.dev.$commits+$build" ;;
esac

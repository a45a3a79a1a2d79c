#!/bin/sh
# Runs a command so that crun works for it.
#
# crun refuses a cgroup v1 host whose v2 hierarchy has any controller, even one that Shoal never uses, and some CI
# machines are like that. There, the command gets a mount namespace in which that hierarchy lists none.
set -eu
list=/sys/fs/cgroup/unified/cgroup.controllers
if grep -qs . $list && ! grep -qwE 'cpu|cpuset|io|memory|pids' $list && unshare --mount true 2>/dev/null; then
	exec unshare --mount --propagation slave sh -ec 'mount --bind /dev/null "$0"; exec "$@"' $list "$@"
fi
exec "$@"

# Sourced by checks.sh, and by test/e2e/upgrade/package_test.go.

# check NAME WANT COMMAND...: the command must print a line containing WANT within a minute, or $patience seconds.
# The last try begins after that time, because in an emulator the first one may take all of it.
check() {
	name=$1 want=$2
	shift 2
	end=$(($(date +%s) + ${patience:-60})) tried_at=0
	while [ "$tried_at" -lt $end ]; do
		tried_at=$(date +%s)
		got=$("$@" 2>&1)
		case "$got" in *"$want"*) echo "ok: $name: $want"; return ;; esac
		sleep 1
	done
	echo "FAILED: $name: want $want, got: $got"
	journalctl -u shoal --no-pager | tail -n 20
	exit 1
}

must() { out=$("$@" 2>&1) || { echo "FAILED: $*: $out"; exit 1; }; }
holds() { if "$@"; then echo yes; else echo no; fi; }
alive() { grep -qs '^State:.[^Z]' "/proc/$1/status"; }
pid_of() { shoal inspect "$1" --format '{{.State.Pid}}'; }

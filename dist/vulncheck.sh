#!/bin/sh
# Fails if Shoal's programs reach a known vulnerability whose GO- number is not in SECURITY.md, or if the carried runc,
# crun or restic has one that nobody has assessed. The exit code is 75 if a database cannot be reached.
set -eu

# check runs a Go program that looks for vulnerabilities.
check() {
	out=$(CGO_ENABLED=0 go run -trimpath "$@" 2>&1) && return

	found=$(echo "$out" | sed -n 's/^Vulnerability #[0-9]*: \(GO-[0-9-]*\).*/\1/p')
	if [ -z "$found" ]; then
		case $out in
		*"no such host"* | *"fetching vulnerabilities"* | *"connection refused"* | *"i/o timeout"*)
			echo "skipped: the database of vulnerabilities is not reachable from here"
			exit 75
			;;
		esac

		echo "$out"
		exit 1
	fi

	for id in $found; do
		grep -qw "$id" SECURITY.md && continue
		echo "$out"
		echo "Update what has $id, or add it to the open advisories of SECURITY.md."
		exit 1
	done
}

check golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...
check ./dist/advisories

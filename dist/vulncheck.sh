#!/bin/sh
# Fails if the programs reach a known vulnerability whose GO- number is not in SECURITY.md. The exit code is 75 if the
# database cannot be reached.
set -eu

out=$(CGO_ENABLED=0 go run -trimpath golang.org/x/vuln/cmd/govulncheck@v1.9.0 ./... 2>&1) && exit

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

#!/bin/sh
# Runs a `go build -v`, and counts the packages that it compiles instead of naming them.
{
	"$@" 2>&1
	echo "exit code $?"
} | {
	count=0
	while IFS= read -r line; do
		case $line in
		"exit code "*) exit "${line##* }" ;;
		"" | *[[:space:]:]*) printf '%s\n' "$line" >&2 ;;
		*)
			count=$((count + 1))
			[ $((count % 100)) != 0 ] || echo "  $count packages compiled"
			;;
		esac
	done
	exit 1
}

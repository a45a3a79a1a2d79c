#!/bin/sh
# Compiles, links and vets the client for each OS/ARCH given. Nobody runs the result, so it is not optimized.
set -eu
export CGO_ENABLED=0

# The client's tests start parts of the daemon, which needs Linux. An overlay hides them from vet.
overlay=$(mktemp)
trap 'rm -f "$overlay"' EXIT
echo "{\"Replace\": {$(git ls-files -co --exclude-standard '*_test.go' | sed 's/.*/"&": ""/' | paste -sd,)}}" >"$overlay"

cross_go() {
	command=$1
	shift
	go "$command" -trimpath -buildvcs=false -overlay "$overlay" "$@"
}

for target; do
	echo "Building and vetting the client for $target"
	export GOOS="${target%/*}" GOARCH="${target#*/}"
	cross_go build -ldflags='-s -w' -o "bin/cross/${GOOS}_$GOARCH/" ./cmd/shoal ./dist/pack ./dist/fetch
	cross_go vet $(cross_go list -deps ./cmd/shoal | grep '^shoal\.dev/')
done

#!/bin/sh
# Builds the image "shoal": build.sh PROGRAMS-DIR CARRIED-DIR DOCKER-COMMAND...
set -eu
programs=$1 carried=$2
shift 2

context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
root=$context/root
bin=$root/usr/local/bin
mkdir -p "$bin" "$root/etc/ssl/certs" "$root/examples" "$root/run"

for name in $(ls cmd | grep -vx -e internal -e shoal-cloud); do
	cp "$programs/$name" "$bin"
done
cp "$carried/shoal-runc" "$carried/shoal-crun" "$carried/shoal-restic" "$bin"
GOOS=linux CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags '-s -w' -o "$bin/shoal-try" ./dist/image

# busybox has no root certificates, and registries need them. These are the paths of Debian, Fedora, SUSE and others.
for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/ca-bundle.pem \
	/etc/ssl/cert.pem ''; do
	[ ! -f "$bundle" ] || break
done
cp "${bundle:?this machine has no root certificates; install ca-certificates}" "$root/etc/ssl/certs/ca-certificates.crt"

# The example tells its visitors how to get a shell.
cp -R examples/quickstart "$root/examples"
for file in examples/quickstart/compose.yaml examples/quickstart/page.sh; do
	sed 's/sudo make shell/docker exec -it shoal sh/' $file >"$root/$file"
done

chmod -R a+rX "$root"
cp dist/image/Dockerfile "$context"
"$@" build -t shoal "$context"

#!/bin/sh
# Makes what dist/programs.mk asks for: programs.sh shoal-runc|shoal-restic|licenses|sources GOARCH OUTPUT.
# For the tests, programs.sh packages GOARCH OUTPUT PACKAGE... unpacks any packages of DEBIAN_SUITE.
#
# Debian's packages come from the machine's own mirror, or from DEBIAN_MIRROR, and are verified by Debian's archive
# key. They are unpacked, not installed, by an apt with a state of its own, so the machine needs no other architecture.
set -eu
what=$1 arch=$2 out=$PWD/$3
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

fail() {
	echo "$*" >&2
	exit 1
}

case $arch in
amd64) triplet=x86_64-linux-gnu ;;
arm64) triplet=aarch64-linux-gnu ;;
*) fail "Shoal carries no programs for $arch. It will use the runc and restic of the host: make build." ;;
esac

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$(dirname "$out")" "$work/apt/partial" "$work/debs" "$work/none"

# mirror prints the address of the machine's archive that has the given label.
mirror() { apt-get indextargets --format '$(REPO_URI)' "Label: $1" | head -1; }

# open_archive lets apt read the indexes of the given types, deb or deb-src.
open_archive() {
	command -v apt-get >/dev/null || fail "Making $what needs apt. Without it, Shoal uses the host's runc and restic."
	sh lab/install-missing.sh $keyring:debian-archive-keyring
	[ -n "${DEBIAN_MIRROR:-$(mirror Debian)}" ] || apt-get -qq update || true
	main=${DEBIAN_MIRROR:-$(mirror Debian)} security=$(mirror Debian-Security)
	[ -n "$main" ] || fail "apt knows no mirror of Debian. Run apt-get update, or name one: DEBIAN_MIRROR=URL."

	for type; do
		echo "$type [signed-by=$keyring] $main $DEBIAN_SUITE main"
		[ -z "$security" ] || echo "$type [signed-by=$keyring] $security $DEBIAN_SUITE-security main"
	done >"$work/sources.list"

	# This is read after the machine's own settings, whose proxy stays.
	cat >"$work/apt.conf" <<-END
		Dir::Etc { SourceList "$work/sources.list"; SourceParts "$work/none"; Preferences "/dev/null"; };
		Dir::Etc::PreferencesParts "$work/none";
		Dir::State { Lists "$work/apt"; status "/dev/null"; };
		Dir::Cache "$work/apt";
		Dir::Cache { pkgcache "pkgcache.bin"; srcpkgcache ""; };
		#clear APT::Architectures;
		#clear APT::Update;
		#clear APT::Default-Release;
		APT { Architecture "$arch"; Architectures { "$arch"; }; Sandbox::User "$(id -un)"; };
		Acquire { Languages "none"; IndexTargets::deb::DEP-11::DefaultEnabled "false"; };
	END
	apt update --error-on=any
}

apt() { apt-get -qq -c "$work/apt.conf" "$@"; }

# unpack puts the given packages into $work/root.
unpack() {
	(cd "$work/debs" && apt download "$@")
	for deb in "$work"/debs/*.deb; do
		dpkg-deb -x "$deb" "$work/root"
	done
}

# field prints a field of an unpacked package.
field() { dpkg-deb -f "$work/debs/$1"_*.deb "$2"; }

runc_tags=seccomp,netgo,osusergo,urfave_cli_no_docs,runc_nocriu

make_runc() {
	echo "Building shoal-runc for $arch."
	compiler=gcc
	[ "$arch" = "$(go env GOHOSTARCH)" ] || compiler=gcc-$(echo $triplet | tr _ -)
	sh lab/install-missing.sh "$triplet-gcc:$compiler"

	open_archive deb
	unpack libc6 libc6-dev linux-libc-dev libseccomp-dev
	ln -s usr/lib "$work/root/lib"
	ln -s usr/lib64 "$work/root/lib64"
	libraries="glibc $(field libc6-dev Version), libseccomp $(field libseccomp-dev Version)"

	# Only the build IDs would tell where the libraries were unpacked, so there are none. go install refuses GOBIN for
	# another architecture, hence the GOPATH.
	include=$work/root/usr/include lib=$work/root/usr/lib/$triplet
	GOMODCACHE=$(go env GOMODCACHE) GOPATH=$work/go GOBIN= GOARCH=$arch CGO_ENABLED=1 CC=$triplet-gcc PKG_CONFIG=true \
		CGO_CFLAGS="-O2 --sysroot=$work/root -isystem $include/$triplet -isystem $include" \
		CGO_LDFLAGS="--sysroot=$work/root -B$lib -L$lib -l:libseccomp.a" \
		go install -trimpath -buildmode=pie -tags $runc_tags -ldflags "-s -w -buildid= -linkmode external \
			-extldflags '-static-pie -Wl,--build-id=none' -X 'main.gitCommit=${RUNC#*@}, with $libraries of Debian'" "$RUNC"
	install -m 0755 "$(find "$work/go/bin" -name runc)" "$out"
}

make_restic() {
	echo "Fetching shoal-restic for $arch."
	open_archive deb
	unpack restic

	case $(field restic Version) in
	"$RESTIC"-*) ;;
	*) fail "Debian $DEBIAN_SUITE has restic $(field restic Version), not $RESTIC. Change dist/programs.mk." ;;
	esac

	# RHEL 9 and Amazon Linux 2023 have glibc 2.34.
	[ "$(field restic Depends)" = "libc6 (>= 2.34)" ] ||
		fail "Debian's restic needs $(field restic Depends), and every supported system has only glibc 2.34."

	install -m 0755 "$work/root/usr/bin/restic" "$out"
}

# unpack_sources_of unpacks one package of each of the given source packages.
unpack_sources_of() {
	unpack $(apt-cache -c "$work/apt.conf" dumpavail | awk -v wanted=" $* " '
		/^Package:/ { package = source = $2 }
		/^Source:/ { source = $2 }
		/^$/ && index(wanted, " " source " ") && package ~ /-dev$/ && !seen[source]++ { print package }')
}

module_dir() { (cd "$work" && go mod download -json "$1") | sed -n 's/.*"Dir": "\(.*\)".*/\1/p'; }

section() { printf '\n\n==== %s ====\n\n' "$1" && cat "$2"; }

# copyrights prints the copyright file of each unpacked package, and the common licenses that these only name.
copyrights() {
	for file in "$work"/root/usr/share/doc/*/copyright; do
		section "Debian's $(basename "$(dirname "$file")")" "$file"
	done
	for name; do
		section "$name" "/usr/share/common-licenses/$name"
	done
	rm -r "$work/root" "$work"/debs/*
}

make_licenses() {
	mkdir -p "$out"
	open_archive deb

	unpack libc6-dev libseccomp-dev
	{
		echo "shoal-runc is $RUNC. These are its licenses, and those of what is linked into it."
		section Go "$(go env GOROOT)/LICENSE"
		go version -m bin/shoal-runc | awk '$1 == "mod" || $1 == "dep" { print $2 "@" $3 }' | while read -r module; do
			dir=$(module_dir "$module")
			for file in "$dir"/LICENSE* "$dir"/COPYING* "$dir"/NOTICE*; do
				[ ! -f "$file" ] || section "$module: ${file##*/}" "$file"
			done
		done
		copyrights LGPL-2.1
	} >"$out/shoal-runc.txt"

	unpack restic
	unpack_sources_of $(field restic Built-Using | sed 's/([^)]*),*//g')
	{
		echo "shoal-restic is Debian's build of restic $(field restic Version). It has these source packages in it:"
		field restic Built-Using | tr , '\n' | sed 's/^ *\(.*\) (= \(.*\))/\t\1 \2/'
		section Go "$(go env GOROOT)/LICENSE"
		copyrights Apache-2.0 MPL-2.0
	} >"$out/shoal-restic.txt"
}

# make_sources packs all that it takes to link shoal-runc anew, as the LGPL asks.
make_sources() {
	open_archive deb deb-src
	unpack restic
	grep -qF "restic $(field restic Version)." dist/licenses/shoal-restic.txt ||
		fail "Debian has built restic anew. Remove bin/shoal-restic and bin/*/shoal-restic, and run: make licenses"

	dir=$work/shoal-runc-sources
	mkdir "$dir"

	libraries=$(bin/shoal-runc --version | sed -n 's/.*glibc \(.*\), libseccomp \(.*\) of Debian/glibc=\1 libseccomp=\2/p')
	(cd "$dir" && apt source --download-only $libraries) ||
		fail "Debian has replaced one of $libraries. Remove bin/shoal-runc and bin/*/shoal-runc, and build again."

	cp -r "$(module_dir "$RUNC")" "$dir/runc"
	chmod -R u+w "$dir/runc"
	cp dist/programs.mk dist/programs.sh dist/licenses/README "$dir"
	tar -C "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 --mode=u=rwX,go=rX -cf "$out" "${dir##*/}"
}

case $what in
licenses) make_licenses ;;
sources) make_sources ;;
shoal-runc) make_runc ;;
shoal-restic) make_restic ;;
packages)
	shift 3
	open_archive deb
	unpack "$@"
	mv "$work/root" "$out"
	;;
*) fail "programs.sh cannot make $what" ;;
esac

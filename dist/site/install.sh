#!/bin/sh
# Installs the client of Shoal for this user, on Linux or macOS.
#
#     curl -fsSL @SITE@/install.sh | sh
#     curl -fsSL @SITE@/install.sh | sh -s -- VERSION
#
# It writes bin/shoal and lib/shoal-client below $SHOAL_PREFIX, by default ~/.local.
#
# A shell reads up to the closing brace before it runs anything, so a download that was cut short does nothing.
{
set -eu

site='@SITE@'
signers='@SIGNERS@'
namespace='@NAMESPACE@'

# Bounds of a download, in blocks of 512 bytes.
max_list=2048
max_bundle=2097152

temp='' fresh=''

fail() {
	printf 'install.sh: %s\n' "$1" >&2
	shift
	printf '%s\n' "$@" 'Nothing was changed.' >&2
	exit 1
}

# fail_writing DIRECTORY LINE... blames a full disk if there is one, since curl and tar do not say so clearly.
fail_writing() {
	full=$1
	shift
	while [ ! -d "$full" ]; do full=$(dirname "$full"); done
	if df -Pk "$full" 2>/dev/null | awk 'NR == 2 && $4 < 1024 { full = 1 } END { exit !full }'; then
		fail "the disk of $full is full." 'Free 400 MB there, or name another place in TMPDIR or SHOAL_PREFIX.'
	fi
	fail "$@"
}

has() { command -v "$1" >/dev/null 2>&1; }

# clean_up removes whichever of the new and the earlier installation the link does not point to.
clean_up() {
	[ -z "$temp" ] || rm -rf "$temp"
	[ -n "$fresh" ] || return 0

	rm -f "$link.$$"
	if [ "$(readlink "$link")" != "$fresh/shoal/shoal" ]; then
		rm -rf "$fresh"
		rmdir "$store" 2>/dev/null || true
		return 0
	fi

	# What is over a day old was left by a run that was killed. What is younger may belong to one that goes on.
	[ -z "$previous" ] || rm -rf "$previous"
	find "$store" -mindepth 1 -maxdepth 1 -mtime +0 ! -name "${fresh##*/}" -exec rm -rf {} +
}

find_system() {
	case $(uname -s) in
	Linux) os=linux ;;
	Darwin) os=darwin ;;
	*) fail "this script is for Linux and macOS, not for $(uname -s)." \
		"For Windows, unpack shoal-client_VERSION_windows_ARCH.zip from" "$site/@RELEASES@/VERSION/." ;;
	esac

	case $(uname -m) in
	x86_64 | amd64) arch=amd64 ;;
	aarch64 | arm64) arch=arm64 ;;
	*) fail "Shoal is built for amd64 and arm64, not for $(uname -m)." 'On a Raspberry Pi, use the 64-bit system.' ;;
	esac
}

find_tools() {
	has curl || has wget || fail 'neither curl nor wget is installed.' 'Install one of them.'
	has ssh-keygen || fail 'ssh-keygen, which checks the signature, is not installed.' \
		'Install openssh-client (apt) or openssh-clients (dnf).'
	has sha256sum || has shasum || fail 'neither sha256sum nor shasum is installed.' 'Install coreutils.'
	for tool in tar gzip awk grep find mktemp readlink; do
		has "$tool" || fail "$tool is not installed." 'Install it with the package manager of this system.'
	done
}

# find_installation sets previous and installed to the directory and the version of an earlier run, if there was one.
find_installation() {
	prefix=${SHOAL_PREFIX:-${HOME:+$HOME/.local}}
	case $prefix in
	/*) prefix=${prefix%/} ;;
	*) fail "\"$prefix\" is no absolute path to install to." 'Name one in SHOAL_PREFIX.' ;;
	esac

	link=$prefix/bin/shoal store=$prefix/lib/shoal-client previous='' installed=''
	[ -e "$link" ] || [ -L "$link" ] || return 0

	target=$(readlink "$link") || true
	name=$(basename "${target%/shoal/shoal}")
	if [ "$target" != "$store/$name/shoal/shoal" ] || ! is_version "${name%.*}"; then
		fail "$link was not installed by this script." 'Remove it, or name another place in SHOAL_PREFIX.'
	fi

	previous=$store/$name
	installed=$("$link" --version 2>/dev/null | awk '{ print $3; exit }')
}

# download PATH FILE BLOCKS gives up on a site that is silent for a minute.
download() (
	trap '' XFSZ
	ulimit -f "$3" 2>/dev/null || true

	# Object stores take a plus for a space.
	url=$site/$(printf '%s\n' "$1" | awk '{ gsub(/\+/, "%2B"); print }')
	if has curl; then
		curl -fsSL --proto-redir "=https,${site%%:*}" --connect-timeout 60 --speed-time 60 -o "$temp/$2" "$url"
	elif wget --version >/dev/null 2>&1; then
		wget -q -T 60 -t 2 -O "$temp/$2" "$url"
	else
		wget -q -O "$temp/$2" "$url" # BusyBox's, of which some builds crash on -T
	fi
)

# is_older A B compares the three numbers of two versions.
is_older() {
	awk -v a="$1" -v b="$2" 'BEGIN {
		split(a, x, /[-.+]/); split(b, y, /[-.+]/)
		for (i = 1; i <= 3; i++) if (x[i] + 0 != y[i] + 0) exit !(x[i] + 0 < y[i] + 0)
		exit 1
	}'
}

is_version() {
	case $1 in *[!0-9A-Za-z.+-]*) return 1 ;; esac
	printf '%s\n' "$1" | grep -Eq '^[0-9]+\.[0-9]+\.[0-9]+([-+].+)?$'
}

# find_latest sets version. The file is not signed, so it may not lead back to a release with known faults.
find_latest() {
	download @LATEST@ latest $max_list || fail_writing "$temp" "cannot download $site/@LATEST@." \
		'Check the network. A site with only pre-releases needs: sh -s -- VERSION'

	version=$(cat "$temp/latest")
	if ! is_version "$version" || [ "${version#*[-+]}" != "$version" ]; then
		fail "$site/@LATEST@ does not name a release." 'A proxy may have answered in place of the site.'
	fi

	if [ -n "$installed" ] && is_older "$version" "$installed"; then
		fail "the site's latest release, $version, is older than the installed $installed." \
			"To go back on purpose, name the version: sh -s -- $version"
	fi
}

# fetch_bundle leaves the bundle in temp. Its name holds the version, so the signature of another release is no use.
fetch_bundle() {
	folder=@RELEASES@/$version bundle=shoal-client_${version}_${os}_$arch.tar.gz
	for file in @SUMS@ @SIGNATURE@; do
		download "$folder/$file" "$file" $max_list ||
			fail_writing "$temp" "cannot download $site/$folder/$file." "Check the network, and that $version exists."
	done

	printf '%s\n' "$signers" >"$temp/signers" || fail_writing "$temp" "cannot write to $temp."
	if ! said=$(ssh-keygen -Y verify -f "$temp/signers" -I shoal -n "$namespace" -s "$temp/@SIGNATURE@" \
		<"$temp/@SUMS@" 2>&1); then
		case $said in
		*'option -- Y'*) fail 'this ssh-keygen cannot check signatures.' 'Install OpenSSH 8.1 or later.' ;;
		esac
		fail "the checksums of $version are not signed by a key of Shoal." "ssh-keygen: $said" \
			'Do not use these files. If this script is an old copy, fetch it again.'
	fi

	want=$(awk -v name="$bundle" '$2 == name { print $1 }' "$temp/@SUMS@")
	[ -n "$want" ] || fail "the signed checksums do not list $bundle." 'Name another version: sh -s -- VERSION'

	echo "Downloading Shoal $version for $os/$arch."
	download "$folder/$bundle" bundle $max_bundle ||
		fail_writing "$temp" "cannot download $site/$folder/$bundle." 'Check the network, and try again.'

	got=$(if has sha256sum; then sha256sum; else shasum -a 256; fi <"$temp/bundle")
	[ "${got%% *}" = "$want" ] ||
		fail "$bundle does not match its signed checksum." 'It was damaged or changed. Try again later.'
}

# install_bundle unpacks beside the earlier installation, and switches over with one rename.
install_bundle() {
	{ mkdir -p "$prefix/bin" "$store" && fresh=$(mktemp -d "$store/$version.XXXXXX") && chmod 755 "$fresh"; } ||
		fail_writing "$store" "cannot write to $prefix." 'Name a place of your own in SHOAL_PREFIX.'
	tar -xzf "$temp/bundle" -C "$fresh" || fail_writing "$store" "cannot unpack into $store."
	"$fresh/shoal/shoal" --version >/dev/null ||
		fail "the client does not run from $store." 'If that is mounted noexec, name another place in SHOAL_PREFIX.'

	{ ln -sf "$fresh/shoal/shoal" "$link.$$" && mv -f "$link.$$" "$link"; } ||
		fail_writing "$prefix/bin" "cannot write $link." 'Name a place of your own in SHOAL_PREFIX.'
}

explain_path() {
	found=$(command -v shoal) || true
	[ "$found" != "$link" ] || return 0

	[ -z "$found" ] || echo "Your PATH finds $found instead."
	line="export PATH=\"$prefix/bin:\$PATH\""
	case ${SHELL:-} in
	*/fish) file=.config/fish/config.fish line="fish_add_path \"$prefix/bin\"" ;;
	*/zsh) file=.zshrc ;;
	*/bash) if [ $os = darwin ]; then file=.bash_profile; else file=.bashrc; fi ;;
	*) file=.profile ;;
	esac
	printf 'To put it on your PATH, run this line and add it to ~/%s:\n    %s\n' "$file" "$line"
}

version=${1:-latest}
version=${version#v}
if [ $# -gt 1 ] || { [ "$version" != latest ] && ! is_version "$version"; }; then
	fail "\"$*\" is not a version." 'Give none for the latest release, or one such as 1.2.3.'
fi

find_tools
find_system
find_installation

trap clean_up EXIT
trap 'exit 1' HUP INT TERM
temp=$(mktemp -d "${TMPDIR:-/tmp}/shoal-install.XXXXXX") ||
	fail_writing "${TMPDIR:-/tmp}" "cannot write to ${TMPDIR:-/tmp}." 'Name another place in TMPDIR.'

if [ "$version" = latest ]; then
	find_latest
	if [ "$version" = "$installed" ]; then
		echo "Shoal $version, the latest release, is already installed as $link."
		explain_path
		exit 0
	fi
fi

fetch_bundle
install_bundle
echo "Shoal $version is installed as $link."
explain_path
}

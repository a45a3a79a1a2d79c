// Package release names a build of Shoal: its version and the files that it is distributed in. The version is written
// in the file VERSION and nowhere else; dist/version.sh adds what tells one commit from the next.
package release

import (
	_ "embed"
	"runtime/debug"
	"strings"
)

//go:embed VERSION
var versionFile string

// The Makefile sets these through the linker.
var version, commit, commitTime string

// Version returns this program's semantic version, without a leading "v".
func Version() string {
	if version != "" {
		return version
	}

	info, _ := debug.ReadBuildInfo()
	return unstampedVersion(strings.TrimSpace(versionFile), info)
}

// unstampedVersion returns the version of a plain `go build`, which cannot count commits. It is bare only if the go
// command vouches for it, so that no other build passes for a release.
func unstampedVersion(base string, info *debug.BuildInfo) string {
	if info == nil {
		return base + "+source"
	}
	if info.Main.Version == "v"+base {
		return base
	}

	origin, suffix := "source", ""
	for _, s := range info.Settings {
		switch {
		case s.Key == "vcs.revision":
			origin = s.Value[:min(8, len(s.Value))]
		case s.Key == "vcs.modified" && s.Value == "true":
			suffix = ".dirty"
		}
	}

	return base + "+" + origin + suffix
}

// Commit returns the abbreviated hash of the commit that the Makefile built, or "".
func Commit() string { return commit }

// CommitTime returns the time of that commit in RFC 3339, or "". It stands in for the build time, so that builds are
// reproducible.
func CommitTime() string { return commitTime }

// Format is a kind of file that installs Shoal on a Linux machine. Its value is the file's extension.
type Format string

// The formats of a release.
const (
	Archive Format = "tar.zst"
	Deb     Format = "deb"
	RPM     Format = "rpm"
)

const (
	// MachinesDir is the directory beside the client that holds the files for Linux machines.
	MachinesDir = "machines"

	// ChecksumFile lists the other files of its directory in the format of sha256sum.
	ChecksumFile = "SHA256SUMS"
	// SignatureFile is the signature of the [ChecksumFile] beside it, as `ssh-keygen -Y sign` writes it.
	SignatureFile = ChecksumFile + ".sig"
	// SignatureNamespace keeps what the same key has signed for another purpose from passing for a release.
	SignatureNamespace = "shoal-release"
)

// A download site has these paths below its address.
const (
	// LatestFile holds the newest version, in one line.
	LatestFile = "latest"
	// ReleasesDir has a directory for each version, named as the version, with the files of `make packages`.
	ReleasesDir = "releases"
)

// FileName returns the name of the file that installs a version on machines of an architecture, given as a GOARCH.
func FileName(version, arch string, format Format) string {
	return "shoal_" + version + "_" + arch + "." + string(format)
}

// ClientFileName returns the name of the client's bundle for a GOOS and a GOARCH. Each system gets a format that it
// unpacks without further tools.
func ClientFileName(version, system, arch string) string {
	extension := "tar.gz"
	if system == "windows" {
		extension = "zip"
	}

	return "shoal-client_" + version + "_" + system + "_" + arch + "." + extension
}

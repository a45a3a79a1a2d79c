// Package release names a build of Shoal: its version and the files that it is distributed in. A version comes from a
// Git tag and is written nowhere in the source.
package release

import (
	"runtime/debug"
	"strings"
)

// The Makefile sets these through the linker.
var version, commit, commitTime string

// unknownVersion is the version of a build that has neither the Makefile's stamp nor the go command's.
const unknownVersion = "0.0.0-dev"

// Version returns this program's semantic version, without a leading "v".
func Version() string {
	if version != "" {
		return version
	}

	// go install and go build record the tag, or a pseudo-version between tags.
	if info, ok := debug.ReadBuildInfo(); ok {
		if v, ok := strings.CutPrefix(info.Main.Version, "v"); ok {
			return v
		}
	}

	return unknownVersion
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
)

// FileName returns the name of the file that installs a version on machines of an architecture, given as a GOARCH.
func FileName(version, arch string, format Format) string {
	return "shoal_" + version + "_" + arch + "." + string(format)
}

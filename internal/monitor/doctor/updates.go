package doctor

import (
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"
)

var (
	// rebootMarkers are the files by which Debian's and SUSE's package managers ask for a reboot.
	rebootMarkers = []string{"run/reboot-required", "run/reboot-needed"}
	// rootBundles hold the root CAs of Debian, RHEL and SUSE.
	rootBundles = []string{
		"etc/ssl/certs/ca-certificates.crt", "etc/pki/tls/certs/ca-bundle.crt", "etc/ssl/ca-bundle.pem",
	}
)

// NeedsReboot reports whether the package manager has asked for a reboot, or has installed a newer kernel since the
// host started.
func (h *Host) NeedsReboot() bool {
	for _, marker := range rebootMarkers {
		if _, err := fs.Stat(h.Root, marker); err == nil {
			return true
		}
	}

	const prefix = "boot/vmlinuz-"
	kernels, _ := fs.Glob(h.Root, prefix+"*") // the pattern is valid
	for _, kernel := range kernels {
		release := strings.TrimPrefix(kernel, prefix)
		if slices.Compare(splitNumbers(release), splitNumbers(h.Release)) <= 0 {
			continue
		}

		// A kernel that was already there at the last boot was passed over on purpose. The image has the time of its
		// build, but the directory of modules has the time of the installation.
		modules, err := fs.Stat(h.Root, "lib/modules/"+release)
		if err == nil && h.hasBootedBefore(modules.ModTime()) {
			return true
		}
	}
	return false
}

// splitNumbers returns the numbers in a kernel release, such as 6, 1, 0, 9 and 64 for "6.1.0-9-amd64".
func splitNumbers(release string) (numbers []int) {
	for digits := range strings.FieldsFuncSeq(release, func(r rune) bool { return r < '0' || r > '9' }) {
		number, _ := strconv.Atoi(digits) // an overflow gives the largest int
		numbers = append(numbers, number)
	}
	return numbers
}

func (h *Host) hasBootedBefore(t time.Time) bool {
	stat, _ := h.readFile("proc/stat")
	for line := range strings.Lines(stat) {
		if value, ok := strings.CutPrefix(line, "btime "); ok {
			seconds, err := strconv.ParseInt(strings.TrimSpace(value), 10, 64)
			return err == nil && seconds < t.Unix()
		}
	}
	return false
}

// RootsChangedAt returns when the host's root CAs were last written, or zero if it has none.
func (h *Host) RootsChangedAt() time.Time {
	for _, bundle := range rootBundles {
		if info, err := fs.Stat(h.Root, bundle); err == nil {
			return info.ModTime()
		}
	}
	return time.Time{}
}

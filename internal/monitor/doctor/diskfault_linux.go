package doctor

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/usage"
)

// A disk with less is exhausted. Both are more than the daemon releases from its reserve at a time.
const (
	minFreeBytes  = 4 << 20
	minFreeInodes = 256
)

// findDiskFault returns why programs cannot write to the disk of a data root, or "". It changes nothing.
func findDiskFault(dataRoot string, disk *unix.Statfs_t) usage.DiskFault {
	// The mount's flags do not show that ext4 has stopped writing after an error. Debian 12's kernel even opens a
	// file for writing then, and refuses only what needs the journal, such as removing an attribute that does not exist.
	f, err := os.OpenFile(filepath.Join(dataRoot, "data-root.lock"), os.O_WRONLY, 0)
	if err == nil {
		defer f.Close()
		err = unix.Fremovexattr(int(f.Fd()), "user.shoal.none")
	}

	lacksSpace := disk.Blocks > 0 && disk.Bavail*uint64(disk.Bsize) < minFreeBytes
	lacksInodes := disk.Files > 0 && disk.Ffree < minFreeInodes // btrfs counts none
	switch {
	case errors.Is(err, unix.EROFS):
		return usage.DiskReadOnly
	case errors.Is(err, unix.EIO):
		return usage.DiskFailing
	case lacksSpace && lacksInodes:
		return usage.DiskNoSpaceOrInodes
	case lacksSpace:
		return usage.DiskNoSpace
	case lacksInodes:
		return usage.DiskNoInodes
	}
	return ""
}

package diskbudget

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Measure returns the state of the file system that holds dir.
func Measure(dir string) (Disk, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return Disk{}, fmt.Errorf("measuring the disk of %s: %w", dir, err)
	}

	// Network file systems report huge numbers for "no limit".
	bytes := func(blocks uint64) int64 { return int64(min(blocks*uint64(fs.Bsize), unlimited)) }
	d := Disk{Size: bytes(fs.Blocks)}
	d.Used.Bytes, d.Free.Bytes = bytes(fs.Blocks-fs.Bfree), bytes(fs.Bavail)
	if fs.Ffree <= fs.Files && fs.Files < unlimited {
		d.Used.Inodes, d.Free.Inodes = int64(fs.Files-fs.Ffree), int64(fs.Ffree)
	}
	return d, nil
}

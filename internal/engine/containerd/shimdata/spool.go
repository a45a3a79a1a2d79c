package shimdata

import (
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// These bound a spool while the daemon is down or cannot keep up. It holds at least one file.
const (
	maxSpoolBytes = 256 << 20
	maxSpoolFiles = 256
)

// minFreeBytes is the space that spools leave on their disk.
const minFreeBytes = 256 << 20

// SpoolDir returns the directory in which files that were rotated out of a log wait for the daemon.
func SpoolDir(log string) string { return filepath.Join(filepath.Dir(log), "spool") }

// hasRoomToSpool reports whether the log can go on without the space that rotation would free.
func (w *LogWriter) hasRoomToSpool() bool {
	var disk unix.Statfs_t
	err := unix.Statfs(filepath.Dir(w.target.Log), &disk)
	return err == nil && int64(disk.Bavail)*int64(disk.Bsize)-minFreeBytes >= w.target.MaxSize
}

// spool moves a file, if it exists, to the spool, and deletes the oldest one there if the spool is full.
func (w *LogWriter) spool(path string) error {
	dir := SpoolDir(w.target.Log)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	name := func(n int64) string { return filepath.Join(dir, strconv.FormatInt(n, 10)) }
	w.spooled++

	capacity := min(max(maxSpoolBytes/w.target.MaxSize, 1), maxSpoolFiles)
	for _, suffix := range []string{"", CompressedSuffix} {
		_ = os.Remove(name(w.spooled-capacity) + suffix) // normally the daemon has taken it
	}

	return renameLog(path, name(w.spooled))
}

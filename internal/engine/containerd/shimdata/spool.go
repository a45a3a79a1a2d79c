package shimdata

import (
	"os"
	"path/filepath"
	"strconv"

	"shoal.dev/shoal/internal/lib/diskbudget"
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

// HasRoomToSpool reports whether a log can go on without the size bytes that deleting a file would free.
func HasRoomToSpool(log string, size int64) bool {
	disk, err := diskbudget.Measure(filepath.Dir(log))
	return err == nil && disk.Free.Bytes-minFreeBytes >= size
}

// spool moves a file, if it exists, to the spool, and deletes the oldest one there if the spool is full.
func (w *LogWriter) spool(path string) error {
	dir := SpoolDir(w.target.Log)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	disk, err := diskbudget.Measure(dir)
	if err != nil {
		return err
	}
	maxBytes := min(maxSpoolBytes, diskbudget.SharesOf(disk.Size).RetainedLogs)

	name := func(n int64) string { return filepath.Join(dir, strconv.FormatInt(n, 10)) }
	w.spooled++

	capacity := min(max(maxBytes/w.target.MaxSize, 1), maxSpoolFiles)
	for _, suffix := range []string{"", CompressedSuffix} {
		_ = os.Remove(name(w.spooled-capacity) + suffix) // normally the daemon has taken it
	}

	return renameLog(path, name(w.spooled))
}

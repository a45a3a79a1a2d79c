package keeper

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// A home sets some disk space aside for each volume. A full disk is a reason to move, and a move has to write the
// volume's stamp.
const (
	reserveFileName = "reserve"
	reserveBytes    = 1 << 20
)

// reserveSpace ignores errors, since only a full disk needs the reserve.
func (h *holding) reserveSpace() {
	fd, err := unix.Open(filepath.Join(h.dir, reserveFileName), unix.O_WRONLY|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err == nil {
		_ = unix.Fallocate(fd, 0, 0, reserveBytes)
		unix.Close(fd)
	}
}

// freeSpace removes the reserve and the indexes, whose loss costs only time.
func (h *holding) freeSpace() error {
	return errors.Join(
		os.RemoveAll(filepath.Join(h.dir, reserveFileName)),
		os.RemoveAll(filepath.Join(h.dir, indexesDirName)),
	)
}

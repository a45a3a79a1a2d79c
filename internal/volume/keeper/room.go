package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/volume/treecopy"
)

// A home reserves some disk space for each volume. A full disk is a reason to move, and a move has to write the
// volume's stamp.
const (
	reserveFileName = "reserve"
	reserveBytes    = 1 << 20
)

var errNoRoom = errors.New(
	"the disk of the volume replica's node would be fuller than \"disk-full\" in its daemon.json allows")

func isFull(err error) bool { return errors.Is(err, errNoRoom) || errors.Is(err, unix.ENOSPC) }

// reserveSpace ignores errors, since only a full disk needs the reserve.
func (s *volumeState) reserveSpace() {
	fd, err := unix.Open(filepath.Join(s.dir, reserveFileName), unix.O_WRONLY|unix.O_CREAT|unix.O_CLOEXEC, 0o600)
	if err == nil {
		_ = unix.Fallocate(fd, 0, 0, reserveBytes)
		unix.Close(fd)
	}
}

// freeSpace removes as much as it can of the reserve and the indexes, whose loss costs only time.
func (s *volumeState) freeSpace() error {
	reserveErr := os.RemoveAll(filepath.Join(s.dir, reserveFileName))
	indexesErr := os.RemoveAll(filepath.Join(s.dir, indexesDirName))
	return errors.Join(reserveErr, indexesErr)
}

// checkRoomFor reserves the room for the locked copy to grow to size and a fifth more, or returns errNoRoom. unlockCopy
// releases it.
func (s *volumeState) checkRoomFor(ctx context.Context, size int64) error {
	present, err := treecopy.Size(ctx, s.copy.Dir())
	if err == nil && !s.reserveRoom(size+size/5-present) {
		return fmt.Errorf("%w: volume %s has %s, and needs a fifth more",
			errNoRoom, s.name, units.HumanSize(float64(size)))
	}

	return err
}

// reserveRoom reports whether the disk has room for bytes beside what other volumes have reserved and not received
// yet. If so, it reserves them until releaseRoom is called.
func (s *volumeState) reserveRoom(bytes int64) bool {
	room := s.room()

	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()

	for _, other := range s.keeper.volumes {
		if other != s {
			room -= max(0, other.reserved.Load())
		}
	}
	if room < bytes {
		return false
	}

	s.reserved.Store(bytes)
	return true
}

func (s *volumeState) releaseRoom() { s.reserved.Store(0) }

// room returns how many bytes can be written before the disk reaches its limit.
func (s *volumeState) room() int64 { return Room(s.dir, s.keeper.cfg.FullPercent) }

// Room returns how many bytes the disk of dir takes until it is that full. 0 percent stands for no limit.
func Room(dir string, fullPercent int) int64 {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return 0
	}

	used := int64(fs.Blocks - fs.Bfree)
	allowed := (used + int64(fs.Bavail)) * int64(cmp.Or(fullPercent, 100)) / 100
	return (allowed - used) * int64(fs.Bsize)
}

// roomCheckBytes is how many bytes are received between two checks of the disk.
const roomCheckBytes = 4 << 20

// meteredPass counts the bytes of a pass, and ends it before the disk is full.
type meteredPass struct {
	io.Closer
	body          io.Reader
	state         *volumeState
	read, checked int64
}

func (m *meteredPass) Read(b []byte) (int, error) {
	if m.read-m.checked > roomCheckBytes {
		var toApply int64
		if m.state.copy.Version != nil { // the pass goes to the journal first
			toApply = m.read
		}
		if m.state.room() < toApply {
			return 0, errNoRoom
		}

		m.checked = m.read
	}

	n, err := m.body.Read(b)
	m.read += int64(n)
	m.state.received.Add(int64(n))
	m.state.reserved.Add(-int64(n))
	return n, err
}

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/diskbudget"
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

// roomError is an errNoRoom that says what is missing.
type roomError struct{ detail string }

func (e *roomError) Error() string { return errNoRoom.Error() + ": " + e.detail }
func (e *roomError) Unwrap() error { return errNoRoom }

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
	reserveErr := removeScratch(filepath.Join(s.dir, reserveFileName))
	indexesErr := removeScratch(s.indexDir())
	return errors.Join(reserveErr, indexesErr)
}

// checkRoomFor reserves the room for the locked copy to grow to size and a fifth more, or returns errNoRoom. unlockCopy
// releases it.
func (s *volumeState) checkRoomFor(ctx context.Context, size int64) error {
	present, err := treecopy.Summarize(ctx, s.copy.Dir())
	if err != nil {
		return err
	}

	files := s.files.Load()
	need := diskbudget.ForCopy(diskbudget.Amount{Bytes: size, Inodes: files})
	need.Bytes -= present.Size
	need.Inodes -= int64(present.Files)

	if s.reserve(ctx, need) {
		return nil
	}

	room := s.measureRoom()
	if !room.Covers(diskbudget.Amount{Inodes: need.Inodes}) {
		return &roomError{fmt.Sprintf("too few inodes are free for the %d files of volume %s", files, s.name)}
	}

	// If nothing is missing, other copies have reserved the room.
	detail := fmt.Sprintf("the data takes %s, and needs a fifth more", units.HumanSize(float64(size)))
	if missing := need.Bytes - room.Bytes; missing > 0 {
		detail += fmt.Sprintf("; free %s to stay below %d %% of the disk",
			units.HumanSize(float64(missing)), cmp.Or(s.keeper.cfg.FullPercent, 100))
	}
	return &roomError{detail}
}

// measureSource returns the size of the data in dir, and notes its number of files for checkRoomFor.
func (s *volumeState) measureSource(ctx context.Context, dir string) (int64, error) {
	summary, err := treecopy.Summarize(ctx, dir)
	s.files.Store(int64(summary.Files))
	return summary.Size, err
}

// reserveRoom is like reserve, for a caller that has no context.
func (s *volumeState) reserveRoom(bytes int64) bool {
	return s.reserve(s.lifetime(), diskbudget.Amount{Bytes: bytes})
}

// lifetime returns the context of the volume's current work.
func (s *volumeState) lifetime() context.Context {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()

	if s.assignment == nil {
		return context.Background()
	}
	return s.assignment.lifetime
}

// reserve reports whether the disk has room for need, if necessary after the node has deleted caches. If so, it
// reserves the bytes until releaseRoom is called.
func (s *volumeState) reserve(ctx context.Context, need diskbudget.Amount) bool {
	total, ok := s.tryReserve(need)
	if !ok && s.keeper.cfg.MakeRoom != nil {
		s.keeper.cfg.MakeRoom(ctx, total)
		_, ok = s.tryReserve(need)
	}
	return ok
}

// tryReserve reserves need if total fits, which adds what other volumes have reserved and not received yet.
func (s *volumeState) tryReserve(need diskbudget.Amount) (total diskbudget.Amount, ok bool) {
	room := s.measureRoom()

	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()

	total = need
	for _, other := range s.keeper.volumes {
		if other != s {
			total.Bytes += max(0, other.reserved.Load())
		}
	}
	if room.Bytes < total.Bytes || !room.Covers(total) { // a full disk does not even take an empty volume
		return total, false
	}

	s.reserved.Store(need.Bytes)
	return total, true
}

func (s *volumeState) releaseRoom() { s.reserved.Store(0) }

// room returns how many bytes can be written before the disk reaches its limit.
func (s *volumeState) room() int64 { return s.measureRoom().Bytes }

func (s *volumeState) measureRoom() diskbudget.Amount {
	disk, _ := diskbudget.Measure(s.dir) // a disk that cannot be measured has no room
	return disk.Room(s.keeper.cfg.FullPercent)
}

// hasRoomFor reports whether bytes more fit on the disk, if necessary after the node has deleted caches.
func (s *volumeState) hasRoomFor(bytes int64) bool {
	if s.room() < bytes && s.keeper.cfg.MakeRoom != nil {
		s.keeper.cfg.MakeRoom(s.lifetime(), diskbudget.Amount{Bytes: bytes + roomCheckBytes})
	}
	return s.room() >= bytes
}

// NextBackupRoom returns the room for the largest temporary copies that a scheduled backup makes on this node, by the
// volumes' last measured sizes. Backups run one at a time, but companions are copied together.
func (k *Keeper) NextBackupRoom() diskbudget.Amount {
	var largest diskbudget.Amount
	records := k.latestRecords()
	for id, record := range records {
		backup := record.Settings.Backup
		if record.Home != k.cfg.NodeID || backup.Schedule == "" || backup.Live {
			continue
		}

		together := k.sumSizes(slices.DeleteFunc(k.companions(id), func(other string) bool {
			return other != id && !backup.SharesSnapshot(records[other].Settings.Backup)
		}))
		largest.Bytes, largest.Inodes = max(largest.Bytes, together.Bytes), max(largest.Inodes, together.Inodes)
	}
	return diskbudget.ForCopy(largest)
}

// sumSizes returns what the node's data of the volumes took when it was last measured.
func (k *Keeper) sumSizes(ids []string) (sum diskbudget.Amount) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for _, id := range ids {
		if state := k.volumes[id]; state != nil && !state.report.Missing {
			sum.Bytes += state.report.Size
			sum.Inodes += state.files.Load()
		}
	}
	return sum
}

// DiskLayout returns the accounts of the directories that hold the copies of stacks' volumes.
func (k *Keeper) DiskLayout() diskbudget.Layout {
	layout := diskbudget.Layout{}
	for id, record := range k.latestRecords() {
		for _, owner := range record.Owners {
			if stack, ok := strings.CutPrefix(owner, cluster.StackOwner("")); ok {
				dir := filepath.Join(k.store.CopiesDir(), id)
				layout[dir] = diskbudget.Account{Category: diskbudget.InCopies, Stack: stack}
			}
		}
	}
	return layout
}

// roomCheckBytes is how many bytes are received between two checks of the disk.
const roomCheckBytes = 4 << 20

// meteredPass counts the bytes of a pass, and ends it before the disk is full.
type meteredPass struct {
	io.Closer
	body          io.Reader
	state         *volumeState // nil lets the pass through
	read, checked int64
}

func (m *meteredPass) Read(b []byte) (int, error) {
	if m.state == nil {
		return m.body.Read(b)
	}

	if m.read-m.checked > roomCheckBytes {
		var toApply int64
		if m.state.copy.Version != nil { // the pass goes to the journal first
			toApply = m.read
		}
		if !m.state.hasRoomFor(toApply) {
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

// Package reserve sets disk space and inodes aside, so that a daemon can start, and can create, start and remove
// containers, on a disk that something else has filled.
//
// A program that keeps writing takes freed space at once. The reserve is therefore released in small portions, one for
// each operation that needs it. If a portion vanishes, later operations run while the containers are paused, and what
// they leave over returns to the reserve before the containers resume.
package reserve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// The reserve has a fiftieth of the disk's bytes and a sixteenth of its inodes, within these bounds.
	minBytes, maxBytes = 16 << 20, 64 << 20
	maxInodes          = 2048
	// minDiskBytes is the size of the smallest disk that gets a reserve.
	minDiskBytes = 256 << 20

	// A portion is several times what one container needs.
	portionBytes, portionInodes = 1 << 20, 128

	refillInterval = 10 * time.Second
	// contentionWindow is the time within which a portion must vanish to show that a program keeps writing.
	contentionWindow = 30 * time.Second
	// maxPauses limits the pauses for starts until the disk has room again, since a crash loop would cause them forever.
	maxPauses = 100
	// startGrace is how long a new container has the portion to itself, for a PID file and the like.
	startGrace = time.Second
)

// Purpose says what an operation needs room for.
type Purpose int

// Only Remove may use up the reserve. The others leave half of it, for removals and for the next boot.
const (
	Create Purpose = iota
	Start
	Remove
)

// Reserve is the reserve of one data root. Its methods are safe for concurrent use.
type Reserve struct {
	// Pause, if set, calls op while all containers are paused. It must be set before concurrent use.
	Pause func(ctx context.Context, op func() error) error

	dataRoot string
	log      *slog.Logger

	turn          *semaphore.Weighted // guards the rest
	bytes, inodes account
	lentAt        time.Time
	isContended   bool
	pauses        int
}

// Open returns the reserve below dataRoot as an earlier daemon has left it. It writes nothing; see [Reserve.Run].
func Open(dataRoot string, log *slog.Logger) *Reserve {
	dir := filepath.Join(dataRoot, "reserve")
	r := &Reserve{
		dataRoot: dataRoot,
		log:      log,
		turn:     semaphore.NewWeighted(1),
		bytes:    newAccount(spaceFile(filepath.Join(dir, "space")), portionBytes),
		inodes:   newAccount(findEmptyFiles(dir), portionInodes),
	}

	var disk unix.Statfs_t
	err := unix.Statfs(dataRoot, &disk)
	if size := int64(disk.Blocks) * int64(disk.Bsize); err == nil && size >= minDiskBytes {
		r.bytes.target = min(max(size/50, minBytes), maxBytes)
		r.inodes.target = int64(min(disk.Files/16, maxInodes))
	}
	return r
}

// Size returns the bytes of a complete reserve.
func (r *Reserve) Size() int64 { return r.bytes.target }

// Run creates the reserve, and completes it whenever the disk has room, until ctx is done.
func (r *Reserve) Run(ctx context.Context) error {
	for r.turn.Acquire(ctx, 1) == nil {
		if err := r.refill(); err != nil {
			r.log.Debug("cannot complete the disk reserve", "error", err)
		}
		r.turn.Release(1)

		if wait.Sleep(ctx, wait.UntilTick(time.Now(), refillInterval)) != nil {
			break
		}
	}
	return nil
}

func (r *Reserve) refill() error {
	// The first space that the owner frees is for the services.
	if r.Size() == 0 || !r.hasRoom(2*(r.bytes.missing()+portionBytes), 2*(r.inodes.missing()+portionInodes)) {
		return nil
	}

	r.isContended, r.pauses, r.lentAt = false, 0, time.Time{}
	if err := os.MkdirAll(filepath.Join(r.dataRoot, "reserve"), 0o700); err != nil {
		return err
	}

	bytesErr := r.bytes.fill()
	return errors.Join(bytesErr, r.inodes.fill())
}

// hasRoom reports whether any user can write that much. A disk that cannot be measured has room.
func (r *Reserve) hasRoom(bytes, inodes int64) bool {
	var disk unix.Statfs_t
	if unix.Statfs(r.dataRoot, &disk) != nil {
		return true
	}

	hasInodes := disk.Files == 0 || disk.Ffree >= uint64(inodes) // btrfs counts none
	return hasInodes && disk.Bavail*uint64(disk.Bsize) >= uint64(bytes)
}

func (r *Reserve) isDiskFull() bool { return !r.hasRoom(4*portionBytes, 4*portionInodes) }

// Lend calls op. On a full disk, it releases a portion of the reserve for op, and lets one such call run at a time.
func (r *Reserve) Lend(ctx context.Context, purpose Purpose, op func() error) error {
	if r.Size() == 0 || !r.isDiskFull() {
		return op()
	}
	if err := r.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.turn.Release(1)

	if isExhausted := r.collect(); isExhausted && !r.isContended && time.Since(r.lentAt) < contentionWindow {
		r.log.Warn("a program keeps filling the full disk: containers are paused while another one starts")
		r.isContended = true
	}
	if r.isContended && r.Pause != nil {
		return r.lendWhilePaused(ctx, purpose, op)
	}

	r.release(purpose)
	defer func() { r.lentAt = time.Now() }()
	return op()
}

func (r *Reserve) lendWhilePaused(ctx context.Context, purpose Purpose, op func() error) error {
	if r.pauses >= maxPauses {
		if purpose == Remove {
			r.release(purpose)
		}
		return op()
	}

	r.pauses++
	return r.Pause(ctx, func() error {
		r.release(purpose)
		defer r.collect()

		err := op()
		if err == nil && purpose == Start {
			_ = wait.Sleep(ctx, startGrace) // the container runs in any case
		}
		return err
	})
}

// Retry calls op, and once more as in [Reserve.Lend] if it has failed for lack of room.
func (r *Reserve) Retry(ctx context.Context, purpose Purpose, op func() error) error {
	err := op()

	// containerd's services turn an error of the disk into an unknown error.
	lacksRoom := errors.Is(err, unix.ENOSPC) || (errdefs.IsUnknown(err) && r.isDiskFull())
	if !lacksRoom {
		return err
	}
	return r.Lend(ctx, purpose, op)
}

// collect moves up to a portion of the free room into the reserve, and reports whether there was next to none. Only
// this shows what root can still write: ext4 counts blocks as free that it gives to nobody.
func (r *Reserve) collect() (isExhausted bool) {
	lacksBytes := r.bytes.collect()
	lacksInodes := r.inodes.collect()
	return lacksBytes || lacksInodes
}

func (r *Reserve) release(purpose Purpose) {
	for _, a := range []*account{&r.inodes, &r.bytes} {
		if err := a.release(purpose); err != nil {
			r.log.Warn("cannot release a part of the disk reserve", "error", err)
		}
	}
}

package restic

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/lib/wait"
)

// diskCheckInterval is how often a restore that may not fit looks at the disk.
const diskCheckInterval = 50 * time.Millisecond

// Disk is where a restore writes.
type Disk interface {
	// Reserve reports whether there is room for that many bytes, and keeps it.
	Reserve(bytes int64) bool
	// IsFull reports whether the disk has reached its limit.
	IsFull() bool
}

// RestoreOptions holds the parameters of a restore.
type RestoreOptions struct {
	// Disk, if set, ends a restore for which it has no room, with a [RoomError].
	Disk Disk
	// NoLock works on a place that is full, read-only or locked by a dead node. A prune can then make the restore fail,
	// but not return wrong data.
	NoLock bool
}

// RoomError means that a backup does not fit on the disk.
type RoomError struct {
	// Needs is the room with which a restore is sure to fit: the sum of the files' lengths.
	Needs int64
	// FillsHoles means that the backup has sparse files, which a later restic would restore in less room.
	FillsHoles bool
}

func (e *RoomError) Error() string {
	text := "the backup takes up to " + units.HumanSize(float64(e.Needs))
	if e.FillsHoles {
		text += ", because this node's restic fills the holes of sparse files; restic " + sparseVersion + " keeps them"
	}
	return text
}

// Restore writes a backup to dir, which must be empty and alone in its parent, and verifies the files.
func (r *Repository) Restore(ctx context.Context, id, dir string, o RestoreOptions) error {
	var stats struct {
		Length int64 `json:"total_size"`
	}
	locking := "--no-lock=" + strconv.FormatBool(o.NoLock)
	if err := r.query(ctx, &stats, "stats", locking, "--mode=restore-size", id); err != nil {
		return err
	}

	args := []string{"restore", locking, "--verify", "--target=" + filepath.Dir(dir), id}
	if r.program.isAtLeast(sparseVersion) {
		args = append(args, "--sparse")
	}

	var err error
	restore := command{args: args, lockWait: lockWait}
	if o.Disk == nil || o.Disk.Reserve(stats.Length) {
		err = r.run(ctx, restore)
	} else {
		err = r.restoreIntoLessRoom(ctx, restore, id, stats.Length, o.Disk)
	}
	if err != nil {
		return err
	}

	return claimRestored(id, dir)
}

// restoreIntoLessRoom runs a restore for whose files' length the disk has no room. Their holes may make them fit. But
// restic keeps only holes of about a megabyte or more, so what the volume took is a lower bound, and only trying tells.
func (r *Repository) restoreIntoLessRoom(ctx context.Context, c command, id string, length int64, disk Disk) error {
	found, err := r.readCatalog(ctx, id)
	if err != nil {
		return err
	}

	noRoom := &RoomError{Needs: length}
	if len(found.backups) != 1 || found.backups[0].Size >= length || !disk.Reserve(found.backups[0].Size) {
		return noRoom
	}
	if !r.program.isAtLeast(sparseVersion) {
		noRoom.FillsHoles = true
		return noRoom
	}

	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		if waitUntilFull(ctx, disk) {
			cancel(noRoom)
		}
	}()

	err = r.run(ctx, c)
	cancel(nil)
	<-watched

	// Only its text tells why restic failed.
	if errors.Is(context.Cause(ctx), noRoom) || err != nil && strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
		return noRoom
	}
	return err
}

// waitUntilFull reports whether the disk became full before ctx ended.
func waitUntilFull(ctx context.Context, disk Disk) bool {
	for !disk.IsFull() {
		if wait.Sleep(ctx, diskCheckInterval) != nil {
			return false
		}
	}
	return true
}

// claimRestored makes dir the one directory that a restore has written into its parent, under whatever name.
func claimRestored(id, dir string) error {
	entries, err := os.ReadDir(filepath.Dir(dir))
	if err != nil {
		return err
	}

	if len(entries) == 2 && os.Remove(dir) == nil { // it is still empty
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return e.Name() == filepath.Base(dir) })
	}
	if len(entries) != 1 || !entries[0].IsDir() {
		return fmt.Errorf("%.8s is no backup of a volume", id)
	}
	if name := entries[0].Name(); name != filepath.Base(dir) {
		return os.Rename(filepath.Join(filepath.Dir(dir), name), dir)
	}

	return nil
}

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/cluster"
)

// DataDir is the name of every directory that is saved or restored. A backup holds the directory itself, and with it
// its owner and mode.
const DataDir = "_data"

const (
	// lockWait outlasts both a usual prune and the lock of a node that died in one.
	lockWait = 2 * staleLockAge
	// keepAllWithin keeps a backup that is made just after a mistake from displacing the one before it.
	keepAllWithin = "2d"
	// pruneGrace is how long a canceled prune goes on. If restic is interrupted while it takes its lock, it leaves that
	// behind, and all nodes wait for it to go stale.
	pruneGrace = 5 * time.Second
)

// Save backs up dir as b, and returns the backup's ID. settings is kept as JSON for [Repository.ReadSettings]. An
// unconfirmed backup goes to a series of its own, so that it displaces none of the true home's.
func (r *Repository) Save(ctx context.Context, dir string, b cluster.Backup, settings any) (id string, err error) {
	series := b.VolumeID
	if b.Unconfirmed {
		series += unconfirmedSuffix
	}

	tags := fmt.Sprintf("%s,%s,id=%s,volume=%s,slot=%s,epoch=%d,size=%d",
		tagBackup, tagNeedsReceipt, b.VolumeID, b.Volume, b.Slot, b.Epoch, b.Size)
	b.ID, err = r.writeSnapshot(ctx, command{
		args:       []string{"--host=" + series, "--tag=" + tags, timeOption(b.At), filepath.Base(dir)},
		dir:        filepath.Dir(dir),
		lockWait:   lockWait,
		background: true,
	})

	switch {
	case errors.Is(err, errNoRepository) && path.IsAbs(r.access.Address):
		return "", fmt.Errorf("%w; the folder must be mounted on every node", err)
	case err != nil:
		return "", err
	}

	return b.ID, r.writeReceipt(ctx, b, settings)
}

func timeOption(t time.Time) string { return "--time=" + t.UTC().Format(time.DateTime+".000") }

// writeSnapshot runs `restic backup`, and returns the snapshot's ID.
func (r *Repository) writeSnapshot(ctx context.Context, c command) (string, error) {
	out := &Tail{Limit: maxStderrBytes}
	c.args, c.stdout = append([]string{"backup", "--json"}, c.args...), out
	if err := r.run(ctx, c); err != nil {
		return "", err
	}

	for line := range strings.Lines(out.String()) {
		var summary struct {
			ID string `json:"snapshot_id"`
		}
		if json.Unmarshal([]byte(line), &summary) == nil && summary.ID != "" {
			return summary.ID, nil
		}
	}

	return "", errors.New("restic has reported no snapshot")
}

// query decodes the output of a command.
func (r *Repository) query(ctx context.Context, into any, args ...string) error {
	out := &Tail{Limit: maxOutputBytes}
	if err := r.run(ctx, command{args: append(args, "--json"), stdout: out, lockWait: lockWait}); err != nil {
		return err
	}
	if err := json.Unmarshal(out.kept, into); err != nil {
		return fmt.Errorf("reading the output of restic %s: %w", args[0], err)
	}
	return nil
}

// List returns the backups of all volumes, the oldest first.
func (r *Repository) List(ctx context.Context) ([]cluster.Backup, error) {
	c, err := r.readCatalog(ctx, "--tag="+tagBackup, "--tag="+tagReceipt)
	return c.backups, err
}

// ErrNoRoom means that a backup is larger than [RestoreOptions.Room].
var ErrNoRoom = errors.New(`the node's disk would be fuller than "disk-full" in its daemon.json allows`)

// RestoreOptions holds the parameters of a restore.
type RestoreOptions struct {
	// Room is how many bytes may be written. Holes in files count, since restic fills them.
	Room int64
	// NoLock works on a place that is full, read-only or locked by a dead node. A prune can then make the restore fail,
	// but not return wrong data.
	NoLock bool
}

// Restore writes a backup to dir, which must be empty and alone in its parent, and verifies the files.
func (r *Repository) Restore(ctx context.Context, id, dir string, o RestoreOptions) error {
	var stats struct {
		Size int64 `json:"total_size"`
	}
	locking := "--no-lock=" + strconv.FormatBool(o.NoLock)
	if err := r.query(ctx, &stats, "stats", locking, "--mode=restore-size", id); err != nil {
		return err
	}
	if stats.Size > o.Room {
		return fmt.Errorf("%w: the backup takes %s", ErrNoRoom, units.HumanSize(float64(stats.Size)))
	}

	parent := filepath.Dir(dir)
	args := []string{"restore", locking, "--verify", "--target=" + parent, id}
	if err := r.run(ctx, command{args: args, lockWait: lockWait}); err != nil {
		return err
	}

	entries, err := os.ReadDir(parent)
	if err == nil && (len(entries) != 1 || entries[0].Name() != filepath.Base(dir) || !entries[0].IsDir()) {
		return fmt.Errorf("%.8s is no backup of a volume", id)
	}
	return err
}

// ReadBack fetches all of a backup and checks it against its hashes, without writing it anywhere.
func (r *Repository) ReadBack(ctx context.Context, id string) error {
	return r.run(ctx, command{
		args:       []string{"dump", id, "/" + DataDir},
		stdout:     io.Discard,
		lockWait:   lockWait,
		background: true,
	})
}

// Prune deletes the backups of one volume that keep does not cover. It goes by the ID, since a replica or a new, empty
// volume may have the same name. It returns [ErrLocked] rather than wait for other nodes.
func (r *Repository) Prune(ctx context.Context, volumeID string, keep cluster.Retention) error {
	if keep == (cluster.Retention{}) || ctx.Err() != nil {
		return ctx.Err()
	}

	graceful, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(pruneGrace, cancel) })()

	if err := r.settleReceipts(graceful, volumeID); err != nil {
		return err
	}

	return r.run(graceful, command{background: true, args: []string{
		"forget", "--prune", "--tag=" + tagBackup + ",id=" + volumeID, "--group-by=host",
		"--keep-within=" + keepAllWithin,
		"--keep-hourly=" + strconv.Itoa(keep.Hours),
		"--keep-daily=" + strconv.Itoa(keep.Days),
		"--keep-weekly=" + strconv.Itoa(keep.Weeks),
		"--keep-monthly=" + strconv.Itoa(keep.Months),
		"--keep-yearly=" + strconv.Itoa(keep.Years),
	}})
}

package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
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

// Save backs up dir as b, and returns the backup's ID. A node that cannot confirm that it is still the volume's home
// writes to a series of its own, which displaces none of the true home's backups.
func (r *Repository) Save(ctx context.Context, dir string, b cluster.Backup, confirmed bool) (string, error) {
	series := b.VolumeID
	if !confirmed {
		series += "-unconfirmed"
	}

	tags := fmt.Sprintf("shoal,volume=%s,slot=%s,epoch=%d,size=%d", b.Volume, b.Slot, b.Epoch, b.Size)
	id, err := r.snapshot(ctx, command{
		args: []string{
			"--host=" + series, "--tag=" + tags + ",id=" + b.VolumeID,
			"--time=" + b.At.UTC().Format(time.DateTime+".000"), filepath.Base(dir),
		},
		dir:        filepath.Dir(dir),
		lockWait:   lockWait,
		background: true,
	})

	switch {
	case errors.Is(err, errIncomplete) && id != "": // better than nothing, but it must not pass for a whole one
		err = errors.Join(err, r.run(ctx, command{args: []string{"tag", "--set=" + tags, id}, lockWait: lockWait}))
	case errors.Is(err, errNoRepository) && path.IsAbs(r.access.Address):
		err = fmt.Errorf("%w; the folder must be mounted on every node", err)
	}

	return id, err
}

// snapshot runs `restic backup`, and returns the ID of the snapshot if one was written.
func (r *Repository) snapshot(ctx context.Context, c command) (string, error) {
	out := &Tail{Limit: maxStderrBytes}
	c.args, c.stdout = append([]string{"backup", "--json"}, c.args...), out
	err := r.run(ctx, c)

	for line := range strings.Lines(out.String()) {
		var summary struct {
			ID string `json:"snapshot_id"`
		}
		if json.Unmarshal([]byte(line), &summary) == nil && summary.ID != "" {
			return summary.ID, err
		}
	}

	if err == nil {
		err = errors.New("restic has reported no snapshot")
	}
	return "", err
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
	var snapshots []struct {
		ID   string
		Time time.Time
		Tags []string
	}
	if err := r.query(ctx, &snapshots, "snapshots", "--no-lock", "--tag=shoal"); err != nil {
		return nil, err
	}

	all := []cluster.Backup{}
	for _, s := range snapshots {
		tags := map[string]string{}
		for _, tag := range s.Tags {
			name, value, _ := strings.Cut(tag, "=")
			tags[name] = value
		}

		b := cluster.Backup{
			ID:         s.ID,
			At:         s.Time,
			Volume:     tags["volume"],
			VolumeID:   tags["id"],
			Slot:       tags["slot"],
			Incomplete: tags["id"] == "",
		}
		b.Epoch, _ = strconv.ParseUint(tags["epoch"], 10, 64) // 0 stands for unknown
		b.Size, _ = strconv.ParseInt(tags["size"], 10, 64)
		all = append(all, b)
	}

	slices.SortStableFunc(all, func(a, b cluster.Backup) int { return a.At.Compare(b.At) })
	return all, nil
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

	return r.run(graceful, command{background: true, args: []string{
		"forget", "--prune", "--tag=shoal,id=" + volumeID, "--group-by=host", "--keep-within=" + keepAllWithin,
		"--keep-hourly=" + strconv.Itoa(keep.Hours),
		"--keep-daily=" + strconv.Itoa(keep.Days),
		"--keep-weekly=" + strconv.Itoa(keep.Weeks),
		"--keep-monthly=" + strconv.Itoa(keep.Months),
		"--keep-yearly=" + strconv.Itoa(keep.Years),
	}})
}

package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// DataDir is the name of the directory that is saved or restored. A backup holds the directory itself, and with it its
// owner and mode. If it is a link, the backup holds the link's target, under that one's name.
const DataDir = "_data"

// lockWait outlasts both a usual prune and the lock of a node that died in one.
const lockWait = 2 * staleLockAge

// Save backs up dir as b, and returns the backup's ID. settings is kept as JSON for [Repository.ReadSettings]. An
// unconfirmed backup goes to a series of its own, so that it displaces none of the true home's.
func (r *Repository) Save(
	ctx context.Context, dir string, b cluster.Backup, life Lifetime, settings any,
) (id string, err error) {
	dir, err = filepath.EvalSymlinks(dir) // restic would save the link
	if err != nil {
		return "", err
	}

	switch err := r.claim(ctx); {
	case errors.Is(err, errNoRepository) && path.IsAbs(r.access.Address):
		return "", fmt.Errorf("%w; the folder must be mounted on every node", err)
	case err != nil:
		return "", err
	}

	series := b.VolumeID
	if b.Unconfirmed {
		series += unconfirmedSuffix
	}

	tags := fmt.Sprintf("%s,%s,id=%s,volume=%s,slot=%s,epoch=%d,size=%d",
		tagBackup, tagNeedsReceipt, b.VolumeID, b.Volume, b.Slot, b.Epoch, b.Size) + life.tags() + dataMarkTags(b.Mark)
	made, err := r.writeSnapshot(ctx, command{
		args:       []string{"--host=" + series, "--tag=" + tags, timeOption(b.At), "--", filepath.Base(dir)},
		dir:        filepath.Dir(dir),
		lockWait:   lockWait,
		background: true,
	})
	if err != nil {
		return "", err
	}

	b.ID, b.Needs = made.ID, made.Bytes
	return b.ID, r.writeReceipt(ctx, b, settings)
}

func timeOption(t time.Time) string { return "--time=" + t.UTC().Format(time.DateTime+".000") }

// summary is the last line of `restic backup`.
type summary struct {
	ID string `json:"snapshot_id"`
	// Bytes is the sum of the files' lengths.
	Bytes int64 `json:"total_bytes_processed"`
}

// writeSnapshot runs `restic backup`.
func (r *Repository) writeSnapshot(ctx context.Context, c command) (summary, error) {
	out := &Tail{Limit: maxStderrBytes}
	c.args, c.stdout = append([]string{"backup", "--json"}, c.args...), out
	if err := r.run(ctx, c); err != nil {
		return summary{}, err
	}

	for line := range strings.Lines(out.String()) {
		var s summary
		if json.Unmarshal([]byte(line), &s) == nil && s.ID != "" {
			return s, nil
		}
	}

	return summary{}, errors.New("restic has reported no snapshot")
}

// query decodes the output of a command that prints JSON.
func (r *Repository) query(ctx context.Context, into any, args ...string) error {
	out := &Tail{Limit: maxOutputBytes}
	if err := r.run(ctx, command{args: append(args, "--json"), stdout: out, lockWait: lockWait}); err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(lastLine(out.String())), into); err != nil {
		return fmt.Errorf("reading the output of restic %s: %w", args[0], err)
	}
	return nil
}

// lastLine drops the progress that restic 0.19.0 prints before its answer, even with --quiet.
func lastLine(text string) string { return text[strings.LastIndexAny(text, "\r\n")+1:] }

// ReadBack fetches all of a backup and checks it against its hashes, without writing it anywhere.
func (r *Repository) ReadBack(ctx context.Context, id string) error {
	return r.run(ctx, command{
		args:       []string{"dump", id, "/"},
		stdout:     io.Discard,
		lockWait:   lockWait,
		background: true,
	})
}

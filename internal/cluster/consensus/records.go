package consensus

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
)

// LoadRecords loads the newest snapshot and all later entries into a new store, without starting Raft or changing the
// log. Uncommitted entries are included, so the result may not be what the swarm agreed on. It uses the same fields
// of c as [Recover].
func LoadRecords(ctx context.Context, c Config) (*store.Store, error) {
	f := &fsm{store.New()}
	err := c.withOfflineStores(func(logs *logStore, snaps *snapshotStore, _ raft.Transport) error {
		return f.replay(ctx, logs, snaps, c.ExpectLog)
	})

	return f.store, err
}

// PeekRecords is like [LoadRecords] for a disk that is full or read-only. It writes only below scratch, which is a
// directory on another file system.
func PeekRecords(ctx context.Context, c Config, scratch string) (*store.Store, error) {
	logs, err := readLogStore(filepath.Join(c.Dir, "log.db"), c.Key)
	if err != nil {
		return nil, err
	}
	defer logs.Close()

	dir, err := os.MkdirTemp(scratch, "raft")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	// Raft's snapshot store creates a test file when it is opened, so it gets the real directory only afterwards.
	snaps, err := openSnapshots(dir, c.Key, newHclog(c.Log))
	if err != nil {
		return nil, err
	}
	if err := os.Remove(snaps.dir); err != nil {
		return nil, err
	}
	if err := os.Symlink(filepath.Join(c.Dir, "snapshots"), snaps.dir); err != nil {
		return nil, err
	}

	f := &fsm{store.New()}
	return f.store, f.replay(ctx, logs, snaps, c.ExpectLog)
}

// replay applies the newest intact snapshot and all later entries.
func (f *fsm) replay(ctx context.Context, logs *logStore, snaps *snapshotStore, expectLog bool) error {
	if err := checkHistory(logs, snaps, expectLog); err != nil {
		return err
	}

	list, err := snaps.List()
	if err != nil {
		return err
	}

	var from uint64
	for _, meta := range list { // newest first; checkHistory ensured that one is intact, if there are any
		if snaps.verify(meta.ID) != nil {
			continue
		}

		_, r, err := snaps.Open(meta.ID)
		if err != nil {
			return err
		}
		if err := f.Restore(r); err != nil {
			return fmt.Errorf("reading snapshot %s: %w", meta.ID, err)
		}

		from = meta.Index
		break
	}

	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}

	last, err := logs.LastIndex()
	if err != nil {
		return err
	}

	for i := max(first, from+1); i <= last && i > 0; i++ {
		if err := ctx.Err(); err != nil {
			return err
		}

		var l raft.Log
		if err := logs.GetLog(i, &l); err != nil {
			return err
		}

		if l.Type != raft.LogCommand {
			f.store.Advance(i)
			continue
		}

		if r, ok := f.Apply(&l).(*store.Result); ok && r.Err != nil {
			return r.Err
		}
	}

	return nil
}

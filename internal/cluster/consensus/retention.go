package consensus

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/lib/wait"
)

// Retention controls how often snapshots are taken and how much history is kept. It can be changed at run time.
// Interval and Trailing are lowered while that many entries exceed [Tuning.LogBytes].
type Retention struct {
	// Interval is the number of entries between two snapshots; 0 means 10,000.
	Interval uint64
	// OldSnapshots is how many snapshots to keep besides the newest. At least one is kept, as a fallback in case the
	// newest is damaged.
	OldSnapshots uint64
	// Trailing is how many entries before a snapshot stay in the log for slow followers. At least Interval entries
	// stay, so that the fallback snapshot is usable.
	Trailing uint64
}

// SetRetention applies r from the next snapshot on. It deletes surplus snapshots immediately.
func (c *Consensus) SetRetention(r Retention) error {
	if r.Interval == 0 {
		r.Interval = defaultSnapshotInterval
	}

	if err := c.snaps.setRetained(r.OldSnapshots); err != nil {
		return err
	}

	c.reloadMu.Lock()
	c.retention = r
	c.reloadMu.Unlock()

	return c.applyRetention()
}

// Snapshot takes a snapshot now, so that the store has its current records as soon as it is opened again.
func (c *Consensus) Snapshot(ctx context.Context) error { return c.waitFuture(ctx, c.raft.Snapshot()) }

// watchLogSize adapts the retention to the size of the entries, renews the log's reserve, and frees the memory of its
// pages and its cache, until Close.
func (c *Consensus) watchLogSize() {
	var lastIndex uint64
	for {
		lastIndex = c.logs.dropRecentIfIdle(lastIndex)
		if err := c.logs.preallocate(c.cfg.Reserve); err != nil {
			c.log.Debug("cannot reserve disk space for the swarm's log", "error", err)
		}
		if err := c.logs.unmapPages(); err != nil {
			c.log.Debug("cannot unmap the pages of the swarm's log", "error", err)
		}

		select {
		case <-wait.Tick(c.cfg.Tuning.SnapshotCheck):
		case <-c.stopWatcher:
			return
		}

		if err := c.applyRetention(); err != nil {
			c.log.Warn("cannot limit the size of the swarm's log", "error", err)
		}
	}
}

// applyRetention passes the retention to Raft, which counts only entries.
func (c *Consensus) applyRetention() error {
	fitting, err := c.logs.countWithin(c.cfg.Tuning.LogBytes)
	if err != nil {
		return fmt.Errorf("measuring the swarm's log: %w", err)
	}

	c.reloadMu.Lock()
	defer c.reloadMu.Unlock()

	rc := c.raft.ReloadableConfig()
	rc.SnapshotThreshold = min(c.retention.Interval, fitting)
	rc.TrailingLogs = min(max(c.retention.Trailing, c.retention.Interval), fitting)
	if c.cfg.Tuning.TrailingLogs != 0 {
		rc.TrailingLogs = c.cfg.Tuning.TrailingLogs
	}

	if err := c.raft.ReloadConfig(rc); err != nil {
		return fmt.Errorf("changing how often snapshots are made: %w", err)
	}

	return nil
}

// maxRetained keeps a user's snapshot count from overflowing an int.
const maxRetained = 1 << 20

// setRetained sets how many snapshots are kept besides the newest.
func (s *snapshotStore) setRetained(old uint64) error {
	keep := max(minRetained, int(min(old, maxRetained))+1)
	s.keepMu.Lock()
	defer s.keepMu.Unlock()

	if keep == s.keep {
		return nil
	}

	inner, err := raft.NewFileSnapshotStoreWithLogger(s.parent, keep, s.log)
	if err != nil {
		return fmt.Errorf("opening the snapshot directory: %w", err)
	}
	if err := inner.ReapSnapshots(); err != nil {
		return fmt.Errorf("removing old snapshots: %w", err)
	}

	s.inner.Store(inner)
	s.keep = keep
	return nil
}

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/store"
)

const (
	// maxGroupsPerEntry is how many groups go into one entry: enough that 1,000 tasks are a few entries, few enough that an
	// entry is well under a megabyte and does not hold up Raft's heartbeats.
	maxGroupsPerEntry = 256
	// maxInFlightEntries is how many entries of one round are on their way at a time: while one is synced to the disk or applied,
	// the next is encoded.
	maxInFlightEntries = 4
)

// outcome is what became of a key's plan in one round.
type outcome struct {
	queue             *queue
	key               Key
	committed, failed int // groups
}

// plannedGroup is a group with whose it is.
type plannedGroup struct {
	*outcome
	group store.Group
}

// committer proposes what one round plans, in entries of a bounded size, some at a time: groups are independent of each other.
// An entry that is full is on its way while the round plans on.
type committer struct {
	runner   *Runner
	ctx      context.Context // of the entries that are on their way
	inFlight *errgroup.Group
	batch    []plannedGroup // less than an entry
	taskDrafts
}

func newCommitter(ctx context.Context, r *Runner) *committer {
	inFlight, ctx := errgroup.WithContext(ctx)
	inFlight.SetLimit(maxInFlightEntries)
	return &committer{runner: r, ctx: ctx, inFlight: inFlight}
}

// add takes the groups that were planned for a key.
func (c *committer) add(o *outcome, groups []store.Group) {
	canHold := onlyCreatesTasks(groups)
	for _, g := range groups {
		if c.amendDraft(g) {
			continue
		}

		p := plannedGroup{o, g}
		if canHold && c.holdDraft(p) {
			continue
		}

		c.enqueue(p)
	}
}

// enqueue puts a group into an entry, and that on its way when it is full.
func (c *committer) enqueue(p plannedGroup) {
	if len(c.batch) == maxGroupsPerEntry {
		full := c.batch
		c.inFlight.Go(func() error { return c.runner.commitBatch(c.ctx, full) })
		c.batch = make([]plannedGroup, 0, maxGroupsPerEntry)
	}

	c.batch = append(c.batch, p)
}

// flush proposes what is left and waits for everything.
func (c *committer) flush() error {
	for _, p := range c.groups {
		c.enqueue(p)
	}

	var err error
	if len(c.batch) > 0 {
		err = c.runner.commitBatch(c.ctx, c.batch)
	}
	return cmp.Or(err, c.inFlight.Wait())
}

// commitBatch proposes the work as one entry, or as several if it is too large for one.
func (r *Runner) commitBatch(ctx context.Context, batch []plannedGroup) error {
	groups := make([]store.Group, len(batch))
	for i, p := range batch {
		groups[i] = p.group
	}

	proposeCtx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	index, errs, err := r.cfg.Store.Propose(proposeCtx, groups)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, store.ErrNotLeader):
		return err
	case errors.Is(err, store.ErrTooLarge) && len(batch) > 1:
		half := len(batch) / 2
		if err := r.commitBatch(ctx, batch[:half]); err != nil {
			return err
		}

		return r.commitBatch(ctx, batch[half:])
	default:
		r.cfg.Log.Warn("a plan was not committed, or not known to be; planning again", "error", err, "groups", len(batch))
		r.outcomesMu.Lock()
		defer r.outcomesMu.Unlock()

		for _, p := range batch {
			p.failed++
		}

		return nil
	}

	r.outcomesMu.Lock()
	defer r.outcomesMu.Unlock()
	for i, p := range batch {
		if errs[i] == nil {
			p.committed++
		} else {
			p.failed++
		}

		if r.cfg.Log.Enabled(ctx, slog.LevelDebug) {
			r.cfg.Log.Debug("planned",
				"planner", p.queue.planner.Name(), "key", p.key, "why", p.group.Why,
				"index", index, "conflict", errs[i])
		}
	}

	return nil
}

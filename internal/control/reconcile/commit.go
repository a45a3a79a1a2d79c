package reconcile

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// maxGroupsPerEntry limits the size of a Raft entry. It lets 1,000 tasks fit in a few entries, each well under a
	// megabyte, so that they do not delay Raft heartbeats.
	maxGroupsPerEntry = 256
	// maxInFlightEntries limits concurrent proposals, so that one entry can be encoded while another is being synced
	// or applied.
	maxInFlightEntries = 4
)

// outcome counts how many groups of one key's plan committed or failed in a round.
type outcome struct {
	queue             *queue
	key               Key
	committed, failed int
}

// plannedGroup is a group together with the outcome that it counts towards.
type plannedGroup struct {
	*outcome
	group store.Group
}

// committer batches the groups of one round into Raft entries. A full entry is proposed in the background while
// planning continues, which is safe because groups are independent.
type committer struct {
	runner   *Runner
	ctx      context.Context // for the proposals
	inFlight *errgroup.Group
	batch    []plannedGroup // the entry being filled
	taskDrafts
}

func newCommitter(ctx context.Context, r *Runner) *committer {
	inFlight, ctx := errgroup.WithContext(ctx)
	inFlight.SetLimit(maxInFlightEntries)
	return &committer{runner: r, ctx: ctx, inFlight: inFlight}
}

// add accepts the groups planned for one key. Groups that create tasks are held back as drafts.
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

// enqueue adds a group to the current batch. If that is full, it first proposes it and starts a new one.
func (c *committer) enqueue(p plannedGroup) {
	if len(c.batch) == maxGroupsPerEntry {
		full := c.batch
		c.inFlight.Go(func() error { return c.runner.commitBatch(c.ctx, full) })
		c.batch = make([]plannedGroup, 0, maxGroupsPerEntry)
	}

	c.batch = append(c.batch, p)
}

// flush proposes the drafts and the last batch, and waits for all proposals.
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

// commitBatch proposes a batch as one entry, splitting it if it is too large. It returns an error only if ctx is done
// or leadership is lost; other failures are counted in the outcomes.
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
		r.cfg.Log.Warn("a plan may not have been committed; planning again", "error", err, "groups", len(batch))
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

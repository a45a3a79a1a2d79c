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
	// maxGroups is how many groups go into one entry: enough that 1,000 tasks are a few entries, few enough that an
	// entry is well under a megabyte and does not hold up Raft's heartbeats.
	maxGroups = 256
	// maxCommits is how many entries of one round are on their way at a time: while one is synced to the disk or applied,
	// the next is encoded.
	maxCommits = 4
)

// outcome is what became of a key's plan in one round.
type outcome struct {
	queue             *queue
	key               Key
	committed, failed int // groups
}

// planned is a group with whose it is.
type planned struct {
	*outcome
	group store.Group
}

// commits proposes what one round plans, in entries of a bounded size, some at a time: groups are independent of each other.
// An entry that is full is on its way while the round plans on.
type commits struct {
	r    *Runner
	ctx  context.Context // of the entries that are on their way
	all  *errgroup.Group
	work []planned // less than an entry
	making
}

func newCommits(ctx context.Context, r *Runner) *commits {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(maxCommits)
	return &commits{r: r, ctx: ctx, all: all}
}

// add takes the groups that were planned for a key.
func (c *commits) add(o *outcome, groups []store.Group) {
	makes := makes(groups)
	for _, g := range groups {
		if p := (planned{o, g}); !c.goOn(g) && !(makes && c.begin(p)) {
			c.propose(p)
		}
	}
}

// propose puts a group into an entry, and that on its way when it is full.
func (c *commits) propose(p planned) {
	if len(c.work) == maxGroups {
		full := c.work
		c.all.Go(func() error { return c.r.commit(c.ctx, full) })
		c.work = make([]planned, 0, maxGroups)
	}
	c.work = append(c.work, p)
}

// finish proposes what is left and waits for everything.
func (c *commits) finish() error {
	for _, p := range c.groups {
		c.propose(p)
	}
	var err error
	if len(c.work) > 0 {
		err = c.r.commit(c.ctx, c.work)
	}
	return cmp.Or(err, c.all.Wait())
}

// commit proposes the work as one entry, or as several if it is too large for one.
func (r *Runner) commit(ctx context.Context, work []planned) error {
	groups := make([]store.Group, len(work))
	for i, w := range work {
		groups[i] = w.group
	}

	pctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	index, errs, err := r.cfg.Store.Propose(pctx, groups)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, store.ErrNotLeader):
		return err
	case errors.Is(err, store.ErrTooLarge) && len(work) > 1:
		half := len(work) / 2
		if err := r.commit(ctx, work[:half]); err != nil {
			return err
		}

		return r.commit(ctx, work[half:])
	default:
		r.cfg.Log.Warn("a plan was not committed, or not known to be; planning again", "error", err, "groups", len(work))
		r.outcomesMu.Lock()
		defer r.outcomesMu.Unlock()
		for _, w := range work {
			w.failed++
		}

		return nil
	}

	r.outcomesMu.Lock()
	defer r.outcomesMu.Unlock()
	for i, w := range work {
		if errs[i] == nil {
			w.committed++
		} else {
			w.failed++
		}

		if r.cfg.Log.Enabled(ctx, slog.LevelDebug) {
			r.cfg.Log.Debug("planned", "planner", w.queue.planner.Name(), "key", w.key, "why", w.group.Why, "index", index, "conflict", errs[i])
		}
	}

	return nil
}

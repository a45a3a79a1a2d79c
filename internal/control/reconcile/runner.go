package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// proposeTimeout is how long one entry may take before its outcome counts as unknown.
	proposeTimeout = 30 * time.Second
	// minConflictBackoff is the delay before the third attempt at a key whose plans conflict; it doubles up to
	// maxConflictBackoff. The second attempt is immediate, because most conflicts come from a single status update.
	minConflictBackoff = 10 * time.Millisecond
	maxConflictBackoff = 2 * time.Second
	// maxIdle bounds the sleep between rounds, so that a jump in swarm time is noticed.
	maxIdle = time.Minute
)

// Config holds the dependencies of a [Runner].
type Config struct {
	Store    *store.Store
	Observed Observed
	// Planners run in this order in every round, all on the same snapshot.
	Planners []Planner
	// NewID returns an ID for a new record.
	NewID func() string
	// Services that are created within BurstGap of each other are planned together. Zero plans each at once.
	BurstGap time.Duration
	Log      *slog.Logger
}

// Runner is the control loop for one term of leadership. Create a new one for each term.
type Runner struct {
	cfg     Config
	watcher *store.Watcher
	queues  []*queue
	burst   burst
	poked   chan struct{} // capacity 1
	pokesMu sync.Mutex
	pokes   []poke

	progress progress
	lastStep time.Time // swarm time of the previous round

	outcomesMu sync.Mutex // guards the outcomes of a round while it commits

	reasonsMu sync.Mutex
	reasons   map[plannerKey]string
}

type poke struct {
	planner string
	keys    []Key
}

// NewRunner returns a runner. Drive it with [Runner.Run] or [Runner.Step].
func NewRunner(c Config) *Runner {
	r := &Runner{cfg: c, poked: make(chan struct{}, 1), reasons: map[plannerKey]string{}}
	r.burst.gap = c.BurstGap
	for _, p := range c.Planners {
		r.queues = append(r.queues, newQueue(p))
	}

	return r
}

// Run plans until ctx is done or leadership is lost, and returns the cause of ctx or [store.ErrNotLeader].
//
// It first commits an empty entry as a barrier. After that the store holds everything that earlier leaders committed,
// so no plan duplicates theirs.
func (r *Runner) Run(ctx context.Context) error {
	defer r.Close()
	for {
		delay, err := r.Begin(ctx)
		if err == nil {
			break
		}
		if err := r.waitToRetry(ctx, delay, err); err != nil {
			return err
		}
	}

	for {
		next, err := r.Step(ctx, r.cfg.Store.Now())
		if err != nil {
			return err
		}
		if err := r.waitForWork(ctx, next); err != nil {
			return err
		}
	}
}

// Begin commits the barrier entry and marks every key dirty. After an error other than lost leadership, it may be
// retried after the returned delay.
func (r *Runner) Begin(ctx context.Context) (delay time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if _, _, err := r.cfg.Store.Propose(ctx, nil); err != nil {
		return maxConflictBackoff / 10, fmt.Errorf("committing the barrier entry: %w", err)
	}

	r.startWatch()
	return 0, nil
}

func (r *Runner) startWatch() {
	w, snap := r.cfg.Store.Watch()
	r.watcher = w
	r.markAllDirty(snap)
}

func (r *Runner) markAllDirty(snap *store.Snapshot) {
	for _, q := range r.queues {
		clear(q.notBefore)
		q.markDirty(q.planner.AllKeys(snap)...)
	}
}

// Close stops watching the store. Run calls it on return; users of Step must call it themselves.
func (r *Runner) Close() {
	if r.watcher != nil {
		r.watcher.Close()
		r.watcher = nil
	}
}

// waitToRetry logs err and sleeps for d. It returns an error instead if ctx is done or leadership is lost.
func (r *Runner) waitToRetry(ctx context.Context, d time.Duration, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, store.ErrNotLeader) {
		return err
	}

	r.cfg.Log.Warn("cannot plan yet", "error", err)
	return wait.Sleep(ctx, d)
}

// waitForWork sleeps until the store changes, Poke is called, or next, if not zero, is reached.
func (r *Runner) waitForWork(ctx context.Context, next time.Time) error {
	d := maxIdle
	if !next.IsZero() {
		d = min(d, next.Sub(r.cfg.Store.Now()), next.Sub(r.lastStep)) // the clock may just have been set back
	}

	if d <= 0 {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		return nil
	}

	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-r.watcher.Ready():
	case <-r.poked:
	case <-t.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	return nil
}

// Poke marks keys of a planner dirty after a change in [Observed], which causes no store event. It is safe for
// concurrent use and does not block.
func (r *Runner) Poke(planner string, keys ...Key) {
	r.pokesMu.Lock()
	r.pokes = append(r.pokes, poke{planner, keys})
	r.pokesMu.Unlock()

	wait.Wake(r.poked)
}

// Step runs one round: it plans all dirty and due keys on one snapshot and commits the plans. next is the time of the
// next round in the absence of events: now if work remains, zero if none is needed.
//
// The error is [store.ErrNotLeader] or the cause of ctx; other failures are retried in later rounds. If
// [Runner.Begin] was not called, the first Step marks every key dirty.
func (r *Runner) Step(ctx context.Context, now time.Time) (next time.Time, err error) {
	if r.watcher == nil {
		r.startWatch()
	}

	events, _ := r.watcher.Take()
	if err := r.followClock(ctx, now); err != nil {
		return time.Time{}, err
	}

	snap := r.cfg.Store.Snapshot()
	r.collectDirty(snap, r.burst.admit(events, now))

	r.progress.setStarted(time.Now())
	defer r.progress.setStarted(time.Time{})

	env := Env{
		Now:      now,
		Jump:     r.cfg.Store.LastClockJump(),
		NewID:    r.cfg.NewID,
		Observed: r.cfg.Observed,
	}
	commits := newCommitter(ctx, r)
	var outcomes []*outcome
	replanAll := false

	for _, q := range r.queues {
		// Tasks drafted by earlier planners have caused no store event yet.
		for _, t := range commits.tasks {
			q.markDirty(q.planner.Keys(snap, store.Event{Kind: cluster.KindTask, ID: t.ID, New: t})...)
		}

		for _, key := range q.takeReady(now) {
			r.progress.setPlanner(q.planner.Name(), key)
			env.drafts = commits.tasks
			p := planUnlessSealed(q.planner, snap, key, env)
			q.timers.set(key, p.ReplanAt)
			replanAll = replanAll || p.ReplanAll
			r.setReason(q.planner.Name(), key, p.Reason)
			o := &outcome{queue: q, key: key}
			outcomes = append(outcomes, o)
			commits.add(o, p.Groups)
		}
	}

	r.progress.setPlanner("", "")
	if err := commits.flush(); err != nil {
		return time.Time{}, err
	}

	if replanAll {
		r.markAllDirty(r.cfg.Store.Snapshot())
	}

	for _, o := range outcomes {
		o.queue.recordOutcome(o.key, o.committed, o.failed, now)
	}

	next = r.burst.end()
	for _, q := range r.queues {
		next = order.Earliest(next, q.nextWake(now))
	}

	return next, nil
}

// followClock starts afresh if swarm time was set back, which leaves all timers in the future. Its empty entry takes
// the corrected time to every manager; if that fails, the next entry does.
func (r *Runner) followClock(ctx context.Context, now time.Time) error {
	setBack := r.lastStep.Sub(now) > store.MaxLead/2
	r.lastStep = now
	if !setBack {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if _, _, err := r.cfg.Store.Propose(ctx, nil); errors.Is(err, store.ErrNotLeader) {
		return err
	}

	r.markAllDirty(r.cfg.Store.Snapshot())
	return nil
}

// collectDirty marks the keys affected by events and by calls of Poke.
func (r *Runner) collectDirty(snap *store.Snapshot, events []store.Event) {
	for _, e := range events {
		if e.Reset {
			r.markAllDirty(snap)
			continue
		}

		for _, q := range r.queues {
			q.markDirty(q.planner.Keys(snap, e)...)
		}
	}

	r.pokesMu.Lock()
	pokes := r.pokes
	r.pokes = nil
	r.pokesMu.Unlock()

	for _, p := range pokes {
		for _, q := range r.queues {
			if q.planner.Name() == p.planner {
				q.markDirty(p.keys...)
			}
		}
	}
}

type plannerKey struct {
	planner string
	key     Key
}

func (r *Runner) setReason(planner string, key Key, text string) {
	r.reasonsMu.Lock()
	defer r.reasonsMu.Unlock()

	k := plannerKey{planner, key}
	if text == "" {
		delete(r.reasons, k)
		return
	}

	r.reasons[k] = text
}

// Reason returns the reason in a planner's latest plan of a key, or "". It is safe for concurrent use.
func (r *Runner) Reason(planner string, key Key) string {
	r.reasonsMu.Lock()
	defer r.reasonsMu.Unlock()

	return r.reasons[plannerKey{planner, key}]
}

package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// What bounds a round.
const (
	// proposeTimeout is how long one entry may take before its outcome counts as unknown.
	proposeTimeout = 30 * time.Second
	// minConflictBackoff is the wait before the third try of a key whose plans conflict; it doubles up to maxBackOff. The second
	// try is immediate: most conflicts are one status that came in between.
	minConflictBackoff = 10 * time.Millisecond
	maxConflictBackoff = 2 * time.Second
	// maxIdle bounds a sleep, so that a change of swarm time is noticed.
	maxIdle = time.Minute
)

// Config is what a [Runner] needs.
type Config struct {
	Store    *store.Store
	Observed Observed
	// Planners plan in this order in every round, all on the same snapshot.
	Planners []Planner
	// NewID makes IDs for records.
	NewID func() string
	Log   *slog.Logger
}

// Runner is the control loop of one term of leadership: make a new one for the next term.
type Runner struct {
	cfg     Config
	watcher *store.Watcher
	queues  []*queue
	poked   chan struct{} // capacity 1
	pokesMu sync.Mutex
	pokes   []poke

	outcomesMu sync.Mutex // guards the outcomes of a round while it commits

	reasonsMu sync.Mutex
	reasons   map[Reason][]string // the texts by planner and key; Reason.Texts is nil in the map's keys
}

type poke struct {
	planner string
	keys    []Key
}

// NewRunner returns a runner that does nothing until [Runner.Run] or [Runner.Step].
func NewRunner(c Config) *Runner {
	r := &Runner{cfg: c, poked: make(chan struct{}, 1), reasons: map[Reason][]string{}}
	for _, p := range c.Planners {
		r.queues = append(r.queues, newQueue(p))
	}

	return r
}

// Run plans until ctx ends, whose cause it returns, or until this manager is not the leader any more, which is
// [store.ErrNotLeader]. It first commits an empty entry: when that has come back, the store has everything that
// earlier leaders committed, so no plan overlaps theirs.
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

// Begin commits the empty entry and marks everything dirty. After an error that is not the end of the leadership it
// may be called again after the wait it returns.
func (r *Runner) Begin(ctx context.Context) (wait time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()

	if _, _, err := r.cfg.Store.Propose(ctx, nil); err != nil {
		return maxConflictBackoff / 10, fmt.Errorf("beginning to plan: %w", err)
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
		q.markDirty(q.planner.AllKeys(snap)...)
	}
}

// Close lets go of the store. Run does it itself; whoever uses Step calls it at the end.
func (r *Runner) Close() {
	if r.watcher != nil {
		r.watcher.Close()
		r.watcher = nil
	}
}

// waitToRetry waits after an error unless the error ends the leadership.
func (r *Runner) waitToRetry(ctx context.Context, d time.Duration, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if errors.Is(err, store.ErrNotLeader) {
		return err
	}

	r.cfg.Log.Warn("cannot plan yet", "error", err)
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// waitForWork sleeps until next (zero: until something happens).
func (r *Runner) waitForWork(ctx context.Context, next time.Time) error {
	d := maxIdle
	if !next.IsZero() {
		d = min(d, next.Sub(r.cfg.Store.Now()))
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

// Poke marks keys of a planner dirty although nothing in the store changed; for what only [Observed] knows. It is
// safe for concurrent use and never waits.
func (r *Runner) Poke(planner string, keys ...Key) {
	r.pokesMu.Lock()
	r.pokes = append(r.pokes, poke{planner, keys})
	r.pokesMu.Unlock()

	select {
	case r.poked <- struct{}{}:
	default:
	}
}

// Step is one round: it takes what changed, plans what is dirty or due at now on one snapshot, and commits the plans.
// It returns when to step next if nothing happens before: now, if there is more to do; zero, if never. Its error is
// [store.ErrNotLeader] or ctx's cause; every other failure is tried again in later rounds. Without an earlier
// [Runner.Begin] the first Step marks everything dirty.
func (r *Runner) Step(ctx context.Context, now time.Time) (next time.Time, err error) {
	if r.watcher == nil {
		r.startWatch()
	}

	events, _ := r.watcher.Take()
	snap := r.cfg.Store.Snapshot()
	r.collectDirty(snap, events)

	env := Env{Now: now, NewID: r.cfg.NewID, Observed: r.cfg.Observed}
	commits := newCommitter(ctx, r)
	var outcomes []*outcome

	for _, q := range r.queues {
		for _, t := range commits.tasks {
			q.markDirty(q.planner.Keys(snap, store.Event{Kind: cluster.KindTask, ID: t.ID, New: t})...)
		}

		for _, key := range q.takeReady(now) {
			env.drafts = commits.tasks
			p := q.planner.Plan(snap, key, env)
			q.setTimer(key, p.Again)
			r.setReasons(q.planner.Name(), key, p.Reasons)
			o := &outcome{queue: q, key: key}
			outcomes = append(outcomes, o)
			commits.add(o, p.Groups)
		}
	}

	if err := commits.flush(); err != nil {
		return time.Time{}, err
	}

	for _, o := range outcomes {
		o.queue.recordOutcome(o.key, o.committed, o.failed, now)
	}

	for _, q := range r.queues {
		next = earlier(next, q.nextWake(now))
	}

	return next, nil
}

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

// Reason is what a planner wanted and could not plan, in words.
type Reason struct {
	Planner string
	Key     Key
	Text    string
}

func (r *Runner) setReasons(planner string, key Key, texts []string) {
	r.reasonsMu.Lock()
	defer r.reasonsMu.Unlock()

	k := Reason{Planner: planner, Key: key}
	if len(texts) == 0 {
		delete(r.reasons, k)
		return
	}

	r.reasons[k] = texts
}

// Reasons is everything that was wanted and not planned, sorted. It is safe for concurrent use.
func (r *Runner) Reasons() []Reason {
	r.reasonsMu.Lock()
	defer r.reasonsMu.Unlock()

	var out []Reason
	for k, texts := range r.reasons {
		for _, t := range texts {
			out = append(out, Reason{k.Planner, k.Key, t})
		}
	}

	slices.SortFunc(out, func(a, b Reason) int {
		return cmp.Or(cmp.Compare(a.Planner, b.Planner), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Text, b.Text))
	})
	return out
}

// earlier is the earlier of two times; the zero time is never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

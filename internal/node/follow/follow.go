// Package follow is the leader's job that deploys stacks from Git, and the webhook that hurries it.
// See docs/internals/design/git-and-previews.md.
//
// It speaks no Git and reads no Compose file. Children do, which are the client, shut into a folder (child.go):
//
//  1. A look (look.go). Once a minute one child reads the refs of all stacks. A webhook (hook.go), `stack follow` and
//     `stack sync` bring a stack's look forward. A failure pauses that stack's looks.
//  2. A deploy (deploy.go), for a stack whose ref is not at the last commit tried. Its child fetches the commit, loads
//     the stack, and reports a digest of it. If that is the last one's, the commit shares its result. Otherwise the
//     child builds and applies the stack through the gate, as the stack's operator, and waits for the rollout.
//
// A look also lists the branches that are to have previews. Each gets a record of its own, and is then a stack like
// any other, but for its turn: it waits behind those that are no previews, and leaves them room.
//
// It writes the state part of [cluster.Follow], before each step that a new leader must know of. Package control
// writes the rest, and a change of that ends the stack's child. Pauses are not replicated.
//
// Each deploy is an attempt in the record (attempts.go). Every manager keeps the attempts' logs (logs.go), and the
// leader posts their results to the Git host (report.go). See docs/internals/design/git-and-previews.md.
package follow

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"reflect"
	"slices"
	"sync"
	"time"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/node/follow/commitstatus"
)

const (
	lookInterval = time.Minute
	// hookInterval is the least time from a stack's look to one that its webhook asks for.
	hookInterval = 5 * time.Second
	// maxLooks lets webhooks be served while other looks wait for slow servers.
	maxLooks = 4
	// maxDeploys limits the children that fetch, build and apply. maxChildren includes those that wait for a rollout.
	maxDeploys  = 2
	maxChildren = 10

	writeTimeout = 20 * time.Second
)

// Config holds the dependencies of a [Follower].
type Config struct {
	Store *store.Store
	// API serves the Engine API to the person in a request's context.
	API http.Handler
	// SyncBranches is told the branches of a stack that are to have previews.
	SyncBranches func(ctx context.Context, record *cluster.Follow, branches []string) error
	// RunChild runs a child until it or ctx ends; see [child.Program.Run].
	RunChild func(ctx context.Context, c child.Call) error
	// PostStatus is [commitstatus.Post].
	PostStatus func(context.Context, commitstatus.Status) error
	NodeID     string
	Logs       *Logs
	Log        *slog.Logger
}

// Follower deploys the stacks that follow Git while [Follower.Run] runs. It is safe for concurrent use.
type Follower struct {
	cfg      Config
	wake     chan struct{}
	children sync.WaitGroup

	mu        sync.Mutex
	stacks    map[string]*stack
	looks     int // running
	nextRound time.Time
}

// stack is what the leader knows of a stack beyond its record.
type stack struct {
	version   uint64 // of the record's spec, which all else but deploy is about
	previewOf string

	wanted      bool // a look is due outside the rounds
	isLooking   bool
	lookedAt    time.Time
	failures    int       // in a row
	pausedUntil time.Time // for rounds
	busyUntil   time.Time // for webhooks too

	retried string // the last attempt whose new variables have brought a look forward

	head    string // the commit that waits for a deploy, if any
	movedAt time.Time
	deploy  *deploy // running
	output  *output
}

// New returns a follower, which does nothing before [Follower.Run].
func New(cfg Config) *Follower { return &Follower{cfg: cfg, wake: make(chan struct{}, 1)} }

// Run follows the repositories until ctx is done, which must be within one term of the leader.
func (f *Follower) Run(ctx context.Context) {
	watcher, _ := f.cfg.Store.Watch()
	defer watcher.Close()

	f.forget()
	defer f.forget()
	defer f.children.Wait()

	f.children.Go(func() { f.reportStatuses(ctx) })
	for ctx.Err() == nil {
		awaitChange(ctx, watcher, f.wake, f.startDue(ctx), cluster.KindFollow, cluster.KindAccount, cluster.KindVariables)
	}
}

func (f *Follower) forget() {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.stacks, f.nextRound = map[string]*stack{}, time.Time{}
}

// startDue starts and ends children as the records and the time ask. It returns when to call it again, or zero.
func (f *Follower) startDue(ctx context.Context) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()

	snap := f.cfg.Store.Snapshot() // under the lock, so that it has the last write of each child that has ended
	active := f.syncStacks(snap)
	if len(active) == 0 {
		return time.Time{}
	}

	f.startDeploys(ctx, snap, active)
	return f.startLook(ctx, snap, active)
}

// isStopped reports whether the leader must leave a Git deployment alone, and send nothing to its Git host.
func isStopped(snap *store.Snapshot, record *cluster.Follow, now time.Time) bool {
	return snap.FollowObstacle(record, now) != "" || rollout.IsPausedByRotation(snap, record)
}

// syncStacks brings f.stacks in line with the records, and returns those that have not stopped.
func (f *Follower) syncStacks(snap *store.Snapshot) (active []*cluster.Follow) {
	now := f.cfg.Store.Now()
	isActive := map[string]bool{}
	for record := range store.List[*cluster.Follow](snap) {
		if isStopped(snap, record, now) {
			continue
		}

		active = append(active, record)
		isActive[record.ID] = true
		if f.stacks[record.ID] == nil {
			f.stacks[record.ID] = &stack{}
		}
		if s := f.stacks[record.ID]; s.version != record.Version.Index {
			s.deploy.cancel()
			*s = stack{version: record.Version.Index, wanted: true, deploy: s.deploy}
			s.previewOf = record.PreviewOf
		}

		s, last := f.stacks[record.ID], record.LastAttempt().ID
		if s.deploy == nil && s.retried != last && hasGainedVariables(snap, record) {
			s.wanted, s.retried = true, last
		}
	}

	for name, s := range f.stacks {
		switch {
		case isActive[name]:
		case s.deploy != nil: // it counts until it has ended
			s.deploy.cancel()
			s.version = 0
		default:
			delete(f.stacks, name)
		}
	}
	return active
}

// edit changes what is known of a stack, unless its record has been replaced, and lets Run act on that. Run walks all
// stacks, so it is left asleep for one that only awaits the next round.
func (f *Follower) edit(record *cluster.Follow, change func(*stack)) {
	f.mu.Lock()
	defer f.mu.Unlock()

	s := f.stacks[record.ID]
	if s == nil || s.version != record.Version.Index {
		return
	}

	change(s)
	if s.wanted || s.head != "" || s.deploy != nil {
		wait.Wake(f.wake)
	}
}

// Hurry brings the next look at a stack's repository forward. It does nothing unless this manager leads.
func (f *Follower) Hurry(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for id, s := range f.stacks {
		if (id == name || s.previewOf == name) && !s.wanted {
			s.wanted = true
			wait.Wake(f.wake)
		}
	}
}

// Output returns the end of what the last deploy of a stack has printed, since its record last changed.
func (f *Follower) Output(name string) shoalapi.FollowOutput {
	f.mu.Lock()
	defer f.mu.Unlock()

	record, ok := store.Get[*cluster.Follow](f.cfg.Store.Snapshot(), name)
	if s := f.stacks[name]; ok && s != nil && s.version == record.Version.Index && s.output != nil {
		return s.output.read(0, maxOutput)
	}
	return shoalapi.FollowOutput{}
}

var errReplaced = errors.New("the stack no longer follows Git in this way")

// writeState changes the state part of a record whose spec is still the same. It writes nothing if nothing changes.
func (f *Follower) writeState(ctx context.Context, record *cluster.Follow, change func(*cluster.Follow)) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	_, err := f.cfg.Store.Update(ctx, func(tx *store.Tx) error {
		old, ok := store.Get[*cluster.Follow](tx.Snapshot, record.ID)
		if !ok || old.Version.Index != record.Version.Index {
			return errReplaced
		}

		next := *old
		next.Attempts = slices.Clone(old.Attempts)
		change(&next)
		if next.Status != old.Status || !reflect.DeepEqual(next.Attempts, old.Attempts) {
			tx.Write(store.PutState(&next))
		}
		return nil
	})
	return err
}

// Package executor carries rollouts out on the leader. Package rollout decides what is due; this package writes it,
// with the roles of the user who has deployed.
//
// [Controller.RunRollouts] calls [Advance] whenever a stack's services or tasks change. A rollout first has its images
// pulled (prepare.go) and its volumes copied (checkpoints.go), or its data restored (restore.go). Then its services
// change (advance.go), until the revision is live, has failed or is superseded. Progress is committed together with
// each change, so a new leader goes on where the last one stopped.
package executor

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/wait"
)

// These times pace the leader's jobs for rollouts and operations.
const (
	// Between two rounds the leader rests for MinRolloutRest, or RestFactor times as long as it has computed. So the
	// reports of a thousand starting tasks are judged together.
	MinRolloutRest = 20 * time.Millisecond
	MaxRolloutRest = time.Second
	RestFactor     = 10
	// A rollout is looked at after RolloutRetry if its write has failed, and after RolloutRecheck in any case: the
	// swarm's time may jump.
	RolloutRetry   = time.Second
	RolloutRecheck = 30 * time.Second
)

// Controller runs the leader's job for rollouts.
type Controller struct{ control *control.Control }

// New returns a Controller that works on the cluster state of c.
func New(c *control.Control) *Controller { return &Controller{c} }

// RunRollouts is the leader's job that takes stacks to their latest revisions, until ctx is done. It keeps nothing that a
// new leader would miss. Without a rollout it has no timer.
func (c *Controller) RunRollouts(ctx context.Context, records *store.Store, log *slog.Logger) {
	watcher, snap := records.Watch()
	defer watcher.Close()

	preparing := &preparer{executor: c, log: log, running: map[string]runningPreparation{}}
	defer preparing.workers.Wait()

	due := map[string]time.Time{} // by stack
	markDue(due, snap, store.Event{Reset: true})
	for ctx.Err() == nil {
		var timer <-chan time.Time
		if len(due) > 0 {
			timer = time.After(time.Until(slices.MinFunc(slices.Collect(maps.Values(due)), time.Time.Compare)))
		}

		select {
		case <-ctx.Done():
		case <-timer:
		case <-watcher.Ready():
		}

		if events, _ := watcher.Take(); len(events) > 0 {
			snap := records.Snapshot()
			for _, e := range events {
				markDue(due, snap, e)
			}
		}

		preparing.update(ctx, records.Snapshot(), due)
		c.advanceDue(ctx, due, log)
	}
}

// markDue makes the stacks due that an event may affect. Those that are rolling out are in due already.
func markDue(due map[string]time.Time, snap *store.Snapshot, e store.Event) {
	if e.Reset {
		for stack := range store.List[*cluster.Stack](snap) {
			due[stack.ID] = time.Time{}
		}
	}

	// A new restore point needs its state, and one that is gone may have been the last to need a state.
	if old, isVolume := e.Old.(*cluster.Volume); isVolume {
		v, _ := e.New.(*cluster.Volume)
		hasOthers := v == nil || len(v.Checkpoints) < len(old.Checkpoints) || len(v.Former) != len(old.Former)
		if _, stack := old.Subject(); hasOthers && stack != "" {
			due[stack] = time.Time{}
		}
	}

	switch o := cmp.Or(e.Old, e.New).(type) {
	case *cluster.Stack:
		due[o.ID] = time.Time{}
	case *cluster.Config:
		if cluster.RevisionNumber(&o.Spec) > 0 {
			due[o.Spec.Labels[cluster.LabelStack]] = time.Time{}
		}
	case *cluster.Node, *cluster.Account, *cluster.Volume:
		for stack := range due {
			due[stack] = time.Time{}
		}
	case *cluster.Service, *cluster.Task:
		if len(due) == 0 {
			return
		}
		if stack := visible.StackOf(snap, o); !due[stack].IsZero() {
			due[stack] = time.Time{}
		}
	}
}

// advanceDue advances the stacks that are due, and sets their next times.
func (c *Controller) advanceDue(ctx context.Context, due map[string]time.Time, log *slog.Logger) {
	var rest time.Duration
	for _, name := range slices.Sorted(maps.Keys(due)) {
		if time.Now().Before(due[name]) {
			continue
		}

		err := c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
			began, stack := time.Now(), history.LoadStack(d.State(), name)
			next, err := Advance(ctx, d, stack)
			rest = max(rest+RestFactor*time.Since(began), MinRolloutRest)

			switch {
			case !stack.IsRollingOut():
				delete(due, name)
			case next.IsZero():
				due[name] = time.Now().Add(RolloutRecheck)
			default:
				due[name] = time.Now().Add(min(next.Sub(d.Now()), RolloutRecheck))
			}
			return err
		})
		if err != nil && ctx.Err() == nil {
			log.Warn("failed to advance a rollout", "stack", name, "error", err)
			due[name] = time.Now().Add(RolloutRetry)
		}
	}

	if rest > 0 {
		_ = wait.Sleep(ctx, min(rest, MaxRolloutRest)) // the caller sees the end of ctx
	}
}

package control

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/hold"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

type rollbackKey struct{}

// AsRollback returns a context in which the creation or update of a service is the return to an earlier spec, and
// runs no step; see [shoalapi.HeaderRollback].
func AsRollback(ctx context.Context) context.Context {
	return context.WithValue(ctx, rollbackKey{}, true)
}

// holdTemplate keeps the service's new template from its tasks, if it has steps or canaries, or its dependencies are
// not ready for it. old is nil for a new service. Hooks and canaries have raised the swarm's level; a hold for
// dependencies alone waits for that.
func holdTemplate(ctx context.Context, tx *store.Tx, s, old *cluster.Service, now time.Time) {
	if ctx.Value(rollbackKey{}) != nil {
		hold.OnRollback(s, old)
		if old != nil {
			service.OnRollback(s, old)
		}
		return
	}
	if !tx.HasLevel(cluster.Level4) && !tx.MayTakeLevel(cluster.Level4) {
		return
	}

	hold.OnUpdate(tx.Snapshot, s, old, now)
	if old != nil {
		service.OnUpdate(tx.Snapshot, s, old, now)
	}
	if s.Held != nil {
		tx.TakeLevel(cluster.Level4)
	}
}

// stopFirstSteps rolls back a service that has been held since its creation. It has no spec to return to, so its step
// is stopped and it stays held.
func stopFirstSteps(tx *store.Tx, old *cluster.Service, now time.Time) {
	s := cluster.ShallowCopy(old)
	s.UpdateStatus = manualRollbackStatus(now)
	hold.OnRollback(s, old)
	tx.Write(store.PutState(s))
}

func manualRollbackStatus(now time.Time) *swarm.UpdateStatus {
	return &swarm.UpdateStatus{
		State:     swarm.UpdateStateRollbackStarted,
		Message:   string(cluster.RollbackRequested),
		StartedAt: &now,
	}
}

// ServiceSteps returns whether a service is held, what it waits for, and the steps of its latest attempt.
func (c *Control) ServiceSteps(ctx context.Context, ref string) (*shoalapi.Steps, error) {
	_, snap, err := c.readSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	s, err := findVisible(ctx, snap, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	return new(InspectSteps(visible.To(ctx), snap, s)), nil
}

// InspectSteps returns what a view shows of a service's pre-start hooks.
func InspectSteps(view visible.View, snap *store.Snapshot, s *cluster.Service) shoalapi.Steps {
	_, stack := s.Subject()
	out := shoalapi.Steps{Held: s.Held != nil}
	if s.Held != nil && s.Held.Started == 0 {
		wait := hold.FindWait(snap, s)
		out.WaitsFor, out.BlockedBy = wait.For, wait.BlockedBy
		for t := range snap.SideTasks(s.ID) {
			if t.IsStep() && !t.Ended() && snap.MayBeRunning(t) {
				out.WaitsFor = append(out.WaitsFor, "an earlier update's "+cluster.DescribeHook(t))
			}
		}
		return view.Steps(snap, stack, out)
	}

	for _, t := range latestSteps(snap, s) {
		out.Steps = append(out.Steps, inspectStep(snap, t))
	}
	return view.Steps(snap, stack, out)
}

// latestSteps returns the tasks of the service's latest attempt at its steps, in order.
func latestSteps(snap *store.Snapshot, s *cluster.Service) []*cluster.Task {
	steps := slices.DeleteFunc(slices.Collect(snap.SideTasks(s.ID)), func(t *cluster.Task) bool { return !t.IsStep() })
	slices.SortFunc(steps, func(a, b *cluster.Task) int {
		return cmp.Or(cmp.Compare(a.SpecVersion, b.SpecVersion), cmp.Compare(a.Side.Step, b.Side.Step))
	})

	first := 0
	for i, t := range steps {
		if t.Side.Step == 1 {
			first = i
		}
	}
	return steps[first:]
}

func inspectStep(snap *store.Snapshot, t *cluster.Task) shoalapi.Step {
	step := shoalapi.Step{
		Number:      t.Side.Step,
		Command:     t.SideCommand(),
		SpecVersion: t.SpecVersion,
		Task:        t.ID,
		State:       t.Status.State,
		Started:     t.CreatedAt,
		Ended:       t.EndedAt,
		Failure:     hold.StepFailure(snap, t),
	}
	if t.NodeID != "" {
		step.Node = homes.Hostname(snap, t.NodeID)
	}
	if c := t.Status.ContainerStatus; c != nil {
		step.ExitCode = c.ExitCode
	}
	if step.Failure == "" && cluster.StateBefore(t.Status.State, swarm.TaskStateRunning) {
		step.Waiting = t.Status.Err
	}
	return step
}

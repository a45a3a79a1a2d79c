package control

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

// setUpdateState gives a service that is being written its update state. old is nil for a new service.
func setUpdateState(tx *store.Tx, s, old *cluster.Service, r transition.Request) {
	if old == nil {
		transition.Create(tx.Snapshot, s, r)
	} else {
		transition.Update(tx.Snapshot, s, old, r)
	}
}

// ServiceSteps returns whether a service waits for its hooks, what else it waits for, and the hooks of its latest
// attempt.
func (c *Control) ServiceSteps(ctx context.Context, ref string) (*shoalapi.Steps, error) {
	snap, s, err := readVisible(ctx, c, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	return new(InspectHooks(visible.To(ctx), snap, s)), nil
}

// InspectHooks returns what a view shows of a service's pre-start hooks.
func InspectHooks(view visible.View, snap *store.Snapshot, s *cluster.Service) shoalapi.Steps {
	_, stack := s.Subject()
	out := shoalapi.Steps{Held: s.HookWait != nil}
	if s.HookWait != nil && s.HookWait.Started == 0 {
		wait := depends.FindWait(snap, s)
		out.WaitsFor, out.BlockedBy = wait.For, wait.BlockedBy
		for t := range snap.SideTasks(s.ID) {
			if t.IsHook() && !t.Ended() && snap.MayBeRunning(t) {
				out.WaitsFor = append(out.WaitsFor, "an earlier update's "+cluster.DescribeHook(t))
			}
		}
		return view.Steps(snap, stack, out)
	}

	for _, t := range latestHooks(snap, s) {
		out.Steps = append(out.Steps, inspectHook(snap, t))
	}
	return view.Steps(snap, stack, out)
}

// latestHooks returns the tasks of the service's latest attempt at its hooks, in order.
func latestHooks(snap *store.Snapshot, s *cluster.Service) []*cluster.Task {
	steps := slices.DeleteFunc(slices.Collect(snap.SideTasks(s.ID)), func(t *cluster.Task) bool { return !t.IsHook() })
	slices.SortFunc(steps, func(a, b *cluster.Task) int {
		return cmp.Or(cmp.Compare(a.SpecVersion, b.SpecVersion), cmp.Compare(a.Side.Hook, b.Side.Hook))
	})

	first := 0
	for i, t := range steps {
		if t.Side.Hook == 1 {
			first = i
		}
	}
	return steps[first:]
}

func inspectHook(snap *store.Snapshot, t *cluster.Task) shoalapi.Step {
	step := shoalapi.Step{
		Number:      t.Side.Hook,
		Command:     t.SideCommand(),
		SpecVersion: t.SpecVersion,
		Task:        t.ID,
		State:       t.Status.State,
		Started:     t.CreatedAt,
		Ended:       t.EndedAt,
		Failure:     hooks.Failure(snap, t),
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

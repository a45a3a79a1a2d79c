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
	"shoal.dev/shoal/internal/control/reconcile/hold"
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
		wait := depends.FindWait(snap, s)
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

package stack

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/history"
)

// `compose down` keeps the history of a stack with data. Until the next deploy, the history is hidden, so that a
// changed variable or a rollback cannot bring the stack back.

// keepHistory ends a stack's removal and its rollout, and hides its revisions.
func (d draft) keepHistory(ctx context.Context, name string) error {
	if err := d.removeLateServices(ctx, name); err != nil || d.State().IsDown(name) {
		return err
	}

	stack := history.LoadStack(d.State(), name)
	if stack.IsRollingOut() {
		stack.Latest().State, stack.Latest().Reason = cluster.RevisionSuperseded, "the stack was removed"
	}

	stack.KeptHistory = &cluster.KeptHistory{
		Outcomes:     history.ListOutcomes(d.State(), stack),
		States:       stack.States,
		RemovedSpecs: stack.RemovedSpecs,
	}
	for i := range stack.KeptHistory.Outcomes {
		stack.KeptHistory.Outcomes[i].WasTakenDown = true
	}

	stack.Outcomes = nil
	d.Put(func(tx *store.Tx) { history.PutStack(tx, stack) })
	return nil
}

// resumeHistory gives a stack that is deployed again the history that it has kept, if any.
func (d draft) resumeHistory(stack *cluster.Stack) {
	kept := stack.KeptHistory
	if kept == nil {
		return
	}

	stack.Outcomes, stack.States, stack.RemovedSpecs = kept.Outcomes, kept.States, kept.RemovedSpecs
	stack.KeptHistory = nil
	d.Put(func(tx *store.Tx) { history.PutStack(tx, stack.Clone().(*cluster.Stack)) })
	stack.Meta = history.LoadStack(d.State(), stack.ID).Meta // the deploy writes the record again
}

// noteRemovedSpecs adds the services that are about to be removed to a stack's [cluster.Stack.RemovedSpecs].
func noteRemovedSpecs(snap *store.Snapshot, stack *cluster.Stack, services []*cluster.Service) {
	config, exists := store.Get[*cluster.Config](snap, stack.LastServed().ID)
	if !exists {
		return
	}

	deployed := history.ReadRevision(config).Services
	for _, s := range services {
		if s.SpecInForce() == nil {
			continue
		}

		spec, differs := history.FindSpecThatRan(snap, s, deployed)
		delete(stack.RemovedSpecs, spec.Name)
		if _, isPart := deployed[spec.Name]; differs && isPart {
			if stack.RemovedSpecs == nil {
				stack.RemovedSpecs = map[string]swarm.ServiceSpec{}
			}
			stack.RemovedSpecs[spec.Name] = spec
		}
	}
}

package stacks

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// RemoveService removes a service, and keeps what was closed by hand for its successor. If the service should be
// running, its stack counts as down until the next deploy.
func (c *Controller) RemoveService(ctx context.Context, ref string) error {
	return c.removeAndRecord(ctx, ref, false)
}

// RemoveServiceAsPlanned is [Controller.RemoveService] for a stack that is meant to run without the service.
func (c *Controller) RemoveServiceAsPlanned(ctx context.Context, ref string) error {
	return c.removeAndRecord(ctx, ref, true)
}

func (c *Controller) removeAndRecord(ctx context.Context, ref string, isPlanned bool) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return c.control.RemoveServiceAfter(ctx, ref, func(tx *store.Tx, s *cluster.Service) error {
		old := tx.StackOf(s)
		if old == nil || tx.Preview(old.ID) != nil {
			return nil
		}

		stack := old.Clone().(*cluster.Stack)
		keepRestrictionsOf(tx.Snapshot, stack, s)
		if !reflect.DeepEqual(stack, old) {
			if err := checkRoomToKeep(ctx, tx.Snapshot, stack); err != nil {
				return fmt.Errorf("service %s was restricted by hand, but %w", s.Spec.Name, err)
			}
		}

		isMissed := !isPlanned && shouldRun(tx.Snapshot, s, m.Store.Now())
		stack.Missed = listMissed(tx.Snapshot, stack, s.Spec.Name, isMissed)
		if !reflect.DeepEqual(stack, old) {
			tx.Write(store.PutSpec(stack))
		}
		return nil
	})
}

// shouldRun reports whether a service is meant to keep running, or to wake. A job or a finished migration is not.
func shouldRun(snap *store.Snapshot, s *cluster.Service, now time.Time) bool {
	if cluster.IsJob(&s.Spec) || cluster.IsStopped(&s.Spec) {
		return false
	}
	return status.Assess(snap, s, now, status.Signals{}, status.ForPeople).Verdict.State != shoalapi.StateDone
}

// listMissed returns a stack's [cluster.Stack.Missed] after the removal of a service. It drops the names that no longer
// count, so that the list stays within the services of a revision.
func listMissed(snap *store.Snapshot, stack *cluster.Stack, removed string, isMissed bool) (names []string) {
	for name, known := range findHandChangesOf(snap, stack).services {
		wasMissed := known.Live == nil && slices.Contains(stack.Missed, name)
		if wasMissed || (isMissed && name == removed && known.Deployed != nil) {
			names = addSorted(names, name)
		}
	}
	return names
}

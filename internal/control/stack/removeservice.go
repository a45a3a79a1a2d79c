package stack

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/lib/strlist"
	"shoal.dev/shoal/internal/monitor/status"
)

// RemoveService removes a service, and keeps what was closed manually for its successor. If the service should be
// running, its stack counts as down until the next deploy.
func (c *Controller) RemoveService(ctx context.Context, ref string) error {
	return c.removeAndRecord(ctx, []string{ref}, false)
}

// RemoveServiceAsPlanned is [Controller.RemoveService] for a stack that is meant to run without the service.
func (c *Controller) RemoveServiceAsPlanned(ctx context.Context, ref string) error {
	return c.removeAndRecord(ctx, []string{ref}, true)
}

// removeAndRecord removes one service, or several of one stack.
func (c *Controller) removeAndRecord(ctx context.Context, refs []string, isPlanned bool) error {
	m, err := c.control.ActiveManager()
	if err != nil {
		return err
	}

	return c.control.RemoveServicesAfter(ctx, refs, func(tx *store.Tx, services []*cluster.Service) error {
		old := tx.StackOf(services[0])
		if old == nil || tx.Preview(old.ID) != nil {
			return nil
		}

		stack := old.Clone().(*cluster.Stack)
		found := drift.ScanRecord(tx.Snapshot, old)

		var missed []string
		for _, s := range services {
			before := *stack
			drift.SaveRestrictions(stack, s, found)
			if !reflect.DeepEqual(stack, &before) {
				if err := drift.CheckRoomToKeep(ctx, tx.Snapshot, stack); err != nil {
					return fmt.Errorf("service %s was restricted by hand, but %w", s.Spec.Name, err)
				}
			}

			if !isPlanned && shouldRun(tx.Snapshot, s, m.Store.Now()) {
				missed = append(missed, s.Spec.Name)
			}
		}

		stack.Missed = listMissed(found, missed)
		noteRemovedSpecs(tx.Snapshot, stack, services)
		noteRemovedImages(tx.Snapshot, stack, services)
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

// listMissed returns a stack's [cluster.Stack.Missed] after the removal of services that should be running. It drops the
// names that no longer count, so that the list stays within the services of a revision.
func listMissed(found *drift.Report, removed []string) (names []string) {
	for name, known := range found.Services {
		wasMissed := known.Live == nil && slices.Contains(found.Stack.Missed, name)
		if wasMissed || (slices.Contains(removed, name) && known.Deployed != nil) {
			names = strlist.AddSorted(names, name)
		}
	}
	return names
}

package control

import (
	"cmp"
	"context"
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/monitor/status"
)

// canaryWarnings tells why an update of a service that had or has canaries goes on without them. old may be nil.
func canaryWarnings(snap *store.Snapshot, s, old *cluster.Service) []string {
	switch {
	case old == nil || s.Canary != nil || status.HasUpdateState(&s.Service, swarm.UpdateStateRollbackStarted):
	case old.AwaitsPromotion() && !cluster.WantsCanaries(&s.Spec) && !s.IsReverted():
		return []string{fmt.Sprintf("service %s has no more canaries, so all its tasks are updated", s.Spec.Name)}
	case cluster.WantsCanaries(&s.Spec) && !cluster.SameTasks(&s.Spec, &old.Spec) && !transition.HasRun(snap, old):
		return []string{fmt.Sprintf("no task of %s has run that canaries could be compared with, so it is updated "+
			"without them", s.Spec.Name)}
	}
	return nil
}

// PromoteService lets the update of a service go on from its canaries to all its tasks. If the service is held, that
// happens when the hold ends. A second promotion changes nothing.
func (c *Control) PromoteService(ctx context.Context, ref string) error {
	m, err := c.ActiveManager()
	if err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		s, err := findTarget(ctx, tx.Snapshot, "service", ref, serviceName)
		if err != nil {
			return err
		}

		switch {
		case s.AwaitsPromotion():
			promoted := cluster.ShallowCopy(s)
			transition.Promote(promoted, "promoted by hand", m.Store.Now())
			tx.Write(store.PutState(promoted))
		case s.Canary != nil:
		case s.UpdateStatus != nil && (cluster.WantsCanaries(&s.Spec) || s.PreviousSpec == nil):
			return refusal("service %s has no canaries to promote: %s", s.Spec.Name, s.UpdateStatus.Message)
		default:
			return refusal("service %s has no canaries to promote: they start with an update that has "+
				"--update-canary, or the label %s", s.Spec.Name, cluster.LabelCanary)
		}
		return nil
	})
}

// CanaryProgress returns how far the service's update with canaries is, or nil if it has none. The Standing is
// zero, since it is in no record.
func (c *Control) CanaryProgress(ctx context.Context, ref string) (*cluster.CanaryProgress, error) {
	snap, s, err := readVisible(ctx, c, "service", ref, serviceName)
	if err != nil {
		return nil, err
	}

	return InspectCanaries(visible.To(ctx), snap, s), nil
}

// InspectCanaries returns what a view shows of a service's canaries, or nil if it has none.
func InspectCanaries(view visible.View, snap *store.Snapshot, s *cluster.Service) *cluster.CanaryProgress {
	if s.Canary == nil {
		return nil
	}

	_, stack := s.Subject()
	progress := cluster.CanaryProgress{
		Canary:  *s.Canary,
		Message: view.Message(stack, cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{}).Message),
	}
	if settings, _ := cluster.CanariesOf(&s.Spec); settings != nil { // validated with the spec
		progress.PromoteAfter = settings.PromoteAfter
	}

	for t := range snap.TasksByService(s.ID) {
		if t.IsCanary() && status.IsRunning(snap, t) && t.MatchesService(s) {
			progress.Running++
		}
	}
	return new(visible.Public(view, progress))
}

package node

import (
	"cmp"
	"context"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/autoscale"
	"shoal.dev/shoal/internal/control/reconcile/idle"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/visible"
)

// Explain returns the scheduler's view of a service, computed from this manager's replica.
func (n *localNode) Explain(ctx context.Context, ref string) (*cluster.Explanation, error) {
	found, err := n.control.Service(ctx, ref, false)
	if err != nil {
		return nil, err
	}

	m := n.manager()
	if m == nil {
		return nil, errdefs.ErrUnavailable.WithMessage(control.NotManager)
	}

	snap := m.Store().Snapshot()
	svc, ok := store.Get[*cluster.Service](snap, found.ID)
	if !ok {
		return nil, errdefs.ErrNotFound.WithMessage("service " + ref + " not found")
	}

	e := placement.Explain(snap, svc, m.Store().Now())
	e.Image = rollout.ExplainImageUpdates(snap, svc, m.Store().Now())
	if svc.Canary != nil {
		e.Canary, err = n.CanaryProgress(ctx, svc.ID)
		if err != nil {
			return nil, err
		}
	}

	_, stack := svc.Subject()
	if cluster.MaySleep(&svc.Spec) {
		e.Sleep = idle.Describe(snap, stack, m.Observed(), m.Store().Now()).String()
	}
	return new(visible.To(ctx).Explanation(stack, e)), nil
}

// observed returns what the leader knows besides the cluster state, or nil on any other node.
func (n *localNode) observed() reconcile.Observed {
	if m := n.manager(); m != nil {
		return m.Observed()
	}
	return nil
}

// Rebalance requests that a service's tasks be spread evenly again.
func (n *localNode) Rebalance(ctx context.Context, ref string) error {
	return n.control.RebalanceService(ctx, ref)
}

// Autoscale returns a service's autoscaling status. Only the leader can add the current reason.
func (n *localNode) Autoscale(ctx context.Context, ref string) (*shoalapi.ServiceScale, error) {
	out, err := n.control.Autoscale(ctx, ref)
	m := n.manager()
	if err != nil || m == nil {
		return out, err
	}

	out.Why = cmp.Or(m.PlannerReason(autoscale.Planner{}.Name(), reconcile.Key(out.ServiceID)), out.Why)
	return out, nil
}

// CanaryProgress returns how far a service's update with canaries is. Only the leader can add the counts and the time.
func (n *localNode) CanaryProgress(ctx context.Context, ref string) (*cluster.CanaryProgress, error) {
	found, err := n.control.Service(ctx, ref, false)
	if err != nil {
		return nil, err
	}

	progress, err := n.control.CanaryProgress(ctx, found.ID)
	m := n.manager()
	if progress == nil || m == nil {
		return progress, err
	}

	svc, ok := store.Get[*cluster.Service](m.Store().Snapshot(), found.ID)
	if ok {
		progress.Standing = m.CanaryStanding(svc)
	}
	return progress, nil
}

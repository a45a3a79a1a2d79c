package control

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// WriteService is the second half of a request for a service, for a caller that has made the first half earlier:
// [CheckServiceSpec] and [Control.LookUp]. It updates old as a deploy does, or creates the service if old is nil. It
// makes every check against the cluster state, and asks no registry or node.
func (m *Manager) WriteService(
	ctx context.Context,
	old *cluster.Service,
	spec swarm.ServiceSpec,
	opts UpdateOptions,
	found Lookups,
) (warnings []string, err error) {
	spec = WithStoredDefaults(spec)
	if old == nil {
		created, err := m.createService(ctx, spec, false, opts, found)
		return created.Warnings, err
	}

	opts.isDeploy = true
	return m.updateService(ctx, old.ID, old.Version.Index, spec, opts, found)
}

// OperateService writes a spec that only stops, starts or restarts a service. The service keeps its rollback target.
func (m *Manager) OperateService(ctx context.Context, old *cluster.Service, spec swarm.ServiceSpec) error {
	_, err := m.updateService(ctx, old.ID, old.Version.Index, spec, UpdateOptions{isOperation: true}, Lookups{})
	return err
}

// AwaitDetachedFromStack waits briefly for containers that have just exited to leave a stack's networks.
func (c *Control) AwaitDetachedFromStack(ctx context.Context, stack string) {
	m, err := c.ActiveManager()
	if err != nil {
		return // the request that follows reports it
	}

	ctx, cancel := context.WithTimeout(ctx, detachTimeout)
	defer cancel()

	for n := range store.List[*cluster.Network](m.Store.Snapshot()) {
		if n.Spec.Labels[cluster.LabelStack] == stack {
			m.waitDetached(ctx, n.ID)
		}
	}
}

// ReserveChange prepares for a [Manager.WriteService] of c.Spec that comes later and has no lookups. It shares the
// images that only a manager has, and conflicts with a concurrent rotation or removal of what the spec refers to. It
// clears c.Login if those credentials must not be stored.
func (m *Manager) ReserveChange(ctx context.Context, c *cluster.ServiceChange, found Lookups) error {
	return m.Update(ctx, func(tx *store.Tx) error {
		if cluster.IsSwarmImage(cluster.ImageOf(c.Spec)) || holdsOwnToken(tx.Snapshot, c.Login) {
			c.Login = "" // see storeCredentials
		}

		old, _ := store.Get[*cluster.Service](tx.Snapshot, c.ID)
		s := &cluster.Service{Service: swarm.Service{Spec: *c.Spec}}
		if _, err := m.useImages(ctx, tx, s, old, found.local); err != nil {
			return err
		}
		return checkFileReferences(ctx, tx, c.Spec, old)
	})
}

// KeepsTasks reports whether spec is valid, and an update of old to it would replace no task. If so, it also returns
// the spec with its stored defaults and the IDs of its networks.
func KeepsTasks(
	ctx context.Context,
	snap *store.Snapshot,
	old *cluster.Service,
	spec swarm.ServiceSpec,
) (swarm.ServiceSpec, bool) {
	spec = WithStoredDefaults(spec)
	if CheckServiceSpec(spec, "") != nil || resolveNetworks(ctx, snap, &spec, old) != nil {
		return swarm.ServiceSpec{}, false
	}

	filled := policy.Fill(policy.For(snap, old.Spec.Labels[cluster.LabelStack]), spec)
	filled.TaskTemplate = keepTemplate(old.Spec.TaskTemplate, filled.TaskTemplate)
	return spec, cluster.SameTasks(&filled, &old.Spec)
}

// StackSpecs returns the specs of a stack's services.
func StackSpecs(snap *store.Snapshot, stack string) rollout.Specs {
	specs := rollout.Specs{}
	for _, s := range snap.StackServices(stack) {
		specs[s.Spec.Name] = s.Spec
	}
	return specs
}

package service

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/volume/homes"
)

// takesVIP reports whether a new task gets [cluster.Task.TakesVIP]: it is its service's only replica, is tied to a
// volume, and would not run beside its successor anyway.
func (b *planBuilder) takesVIP(svc *cluster.Service, t *cluster.Task) bool {
	spec := &svc.Spec
	isSingle := t.Slot == 1 && svc.Replicas() == 1 && !cluster.Autoscales(spec) && !cluster.WantsCanaries(spec)
	if !isSingle || !homes.Follows(b.snap, t) {
		return false
	}

	stopsFirst := cluster.UpdateOrderOf(spec) == swarm.UpdateOrderStopFirst &&
		cluster.RollbackOrderOf(spec) == swarm.UpdateOrderStopFirst
	return stopsFirst || len(homes.Contested(b.snap, svc, t, t)) > 0
}

package service

import (
	"reflect"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// handDownPlacement gives the service's placement to the tasks that need nothing else, and reports whether there are
// any. The caller must then plan no more, since they look outdated until this is committed.
func (b *planBuilder) handDownPlacement() (found bool) {
	for t := range b.snap.TasksByService(b.svc.ID) {
		if StaysInPlace(b.snap, b.svc, t) {
			b.addGroup("the task's node meets the new placement", store.PutSpec(withPlacementOf(b.svc, t)))
			b.replanAt(b.env.Now) // Keys ignores this change
			found = true
		}
	}

	return found
}

// StaysInPlace reports whether the task differs from the service only by a placement that its node meets. As in Swarm,
// such a task is not replaced. Unlike there, a lower limit of replicas per node replaces it, and so takes effect.
func StaysInPlace(snap *store.Snapshot, svc *cluster.Service, t *cluster.Task) bool {
	had, wanted := t.Spec.Placement, svc.Spec.TaskTemplate.Placement
	if had == wanted || svc.JobStatus != nil || reflect.DeepEqual(had, wanted) {
		return false
	}
	if svc.KeepsPrevious() || t.IsCanary() {
		return false
	}

	lowersLimit := wanted != nil && wanted.MaxReplicas > 0 &&
		(had == nil || had.MaxReplicas == 0 || had.MaxReplicas > wanted.MaxReplicas)
	node, isPlaced := store.Get[*cluster.Node](snap, t.NodeID)
	return !lowersLimit && isPlaced && homes.Suits(node, svc) && withPlacementOf(svc, t).MatchesService(svc)
}

func withPlacementOf(svc *cluster.Service, t *cluster.Task) *cluster.Task {
	c := cluster.ShallowCopy(t)
	c.Spec.Placement = svc.Spec.TaskTemplate.Placement
	return c
}

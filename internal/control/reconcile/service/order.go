package service

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// startsFirst reports whether the latest rollout starts a new task before it stops the old one, where it can.
func (b *planBuilder) startsFirst() bool {
	order := cluster.UpdateOrderOf(&b.svc.Spec)
	if b.isRollback() {
		order = cluster.RollbackOrderOf(&b.svc.Spec)
	}
	if order != swarm.UpdateOrderStartFirst {
		return false
	}

	// The program behind the route may be that of a task which has joined the old task's namespace. It comes to the
	// new task only when the old one has stopped, so the new one would never become ready.
	isExplicit := b.rolloutConfig().Order != ""
	return isExplicit || !b.lendsNamespace()
}

// hasBorrower reports whether another service of the stack runs in a namespace of this service's tasks.
func hasBorrower(snap *store.Snapshot, svc *cluster.Service) bool {
	stack := svc.Spec.Labels[cluster.LabelStack]
	name := strings.TrimPrefix(svc.Spec.Name, stack+"_")
	return slices.ContainsFunc(homes.PlannedServices(snap, stack), func(other *cluster.Service) bool {
		return slices.Contains(cluster.Donors(&other.Spec.TaskTemplate), name)
	})
}

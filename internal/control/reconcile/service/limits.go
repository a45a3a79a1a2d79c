package service

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

const (
	// maxNewSlots is how many slots one plan adds, so that other services get their turn. The new tasks make the
	// service's key dirty, and the next plan continues.
	maxNewSlots = 50_000
	// limitPollInterval is how often a service over the task limit is replanned, in case the limit has risen.
	limitPollInterval = 5 * time.Second
)

// allowedNewSlots returns how many of the missing slots this plan may add. A service over the swarm's task limit
// keeps its slots but gets no more: the number is probably a mistake, and filling the limit would swamp the nodes.
func (b *planBuilder) allowedNewSlots(missing uint64) uint64 {
	if missing == 0 {
		return 0
	}

	nodes := store.List[*cluster.Node](b.snap)
	if err := cluster.CheckTaskLimit(b.snap.Swarm(), nodes, &b.svc.Spec, b.svc.ConcurrentTasks()); err != nil {
		b.replanAt(b.env.Now.Add(limitPollInterval))
		return 0
	}

	return min(missing, maxNewSlots)
}

package placement

import (
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/policy"
)

// BlockedBy returns a function that reports whether the pending task t has no room, on the nodes or in its policy, but
// would have once old has stopped. The tasks passed as t must have the same spec as sample.
func BlockedBy(snap *store.Snapshot, sample *cluster.Task, now time.Time) func(t, old *cluster.Task) bool {
	pl := newNodeSet(snap).newPlacer(sample, now)
	deps := dependencyCache{snap: snap}
	quotas := policy.NewLedger(snap)

	return func(t, old *cluster.Task) bool {
		if deps.waitReason(t) != "" || !quotas.FitsWithout(t, old) {
			return false
		}
		if pl.bestCandidate(t) != nil {
			return quotas.WaitReason(t) != ""
		}

		allowed := pl.candidatesFor(t)
		i := slices.IndexFunc(allowed, func(cand *candidate) bool { return cand.ID == old.NodeID })
		return i >= 0 && pl.fitsWithout(*allowed[i].asOwner(), old)
	}
}

// fitsWithout reports whether the node would pass all filters without old, one of its running tasks.
func (pl *placer) fitsWithout(cand candidate, old *cluster.Task) bool {
	undo := pl.release(old)
	defer undo()

	return pl.failingFilter(&cand) == noFilter
}

// release gives back what a task of the placer's service occupies on its node.
func (pl *placer) release(old *cluster.Task) (undo func()) {
	info := pl.nodes.findNode(old.NodeID)
	if info == nil {
		return func() {}
	}

	reserved := cluster.Reservations(&old.Spec)
	info.cpu += reserved.NanoCPUs
	info.memory += reserved.MemoryBytes
	for _, p := range old.NodePorts() {
		delete(pl.nodes.loadDetails(info).ports, p)
	}
	for _, r := range old.GenericResources {
		pl.nodes.loadDetails(info).generic.add(r)
	}

	counted := 0
	if old.WantsToRun() {
		counted = 1
	}
	pl.counts.active[info.ID] -= counted

	return func() {
		info.cpu -= reserved.NanoCPUs
		info.memory -= reserved.MemoryBytes
		pl.counts.active[info.ID] += counted
		if info.details != nil {
			info.details.reservePorts(old)
			info.details.generic.subtract(old.GenericResources)
		}
	}
}

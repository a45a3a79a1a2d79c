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
		return i >= 0 && pl.fitsWithout(*allowed[i], old)
	}
}

// fitsWithout reports whether the node would pass all filters without old, one of its running tasks.
func (pl *placer) fitsWithout(cand candidate, old *cluster.Task) bool {
	reserved := cluster.Reservations(&old.Spec)
	info := *cand.nodeInfo
	info.cpu += reserved.NanoCPUs
	info.memory += reserved.MemoryBytes
	info.details = nil // load a copy
	cand.nodeInfo = &info

	details := pl.nodes.loadDetails(&info)
	for _, p := range old.NodePorts() {
		delete(details.ports, p)
	}
	for _, r := range old.GenericResources {
		details.generic.add(r)
	}

	pl.counts.active[info.ID]--
	defer func() { pl.counts.active[info.ID]++ }()
	return pl.failingFilter(&cand) == noFilter
}

package homes

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// FindMigratedVolumes returns the volumes with which a stack's last live revision has run after its migrations, by the
// name of the service. Each has had a record, so one without a record was removed or given up.
func FindMigratedVolumes(snap *store.Snapshot, stack *cluster.Stack) map[string][]string {
	live := stack.LastServed()
	config, exists := store.Get[*cluster.Config](snap, live.ID)
	if !exists || !live.WasLive || live.DataMark.IsZero() {
		return nil
	}

	volumes := map[string][]string{}
	revision, _ := cluster.ParseRevision(&config.Spec) // a damaged revision has no services
	for name, spec := range revision.Services {
		svc := &cluster.Service{DefaultData: cluster.DataFollow}
		svc.Spec = spec

		// A scheduled job, or a service without replicas, may be yet to create its volume.
		startsAtOnce := !cluster.Scheduled(&spec) && (spec.Mode.Replicated == nil || svc.Replicas() > 0)
		if startsAtOnce && svc.FollowsData(snap.Swarm()) {
			volumes[name] = Names(NextTask(svc, 1))
		}
	}
	return volumes
}

package control

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// checkTaskLimit rejects a service with more tasks than the swarm can hold. One that is already over the limit can
// still be changed, as long as it does not grow. old is nil for a new service.
func checkTaskLimit(snap *store.Snapshot, s, old *cluster.Service) error {
	check := func(s *cluster.Service) error {
		return cluster.CheckTaskLimit(snap.Swarm(), store.List[*cluster.Node](snap), &s.Spec, peakTasks(s))
	}

	err := check(s)
	if err != nil && old != nil && check(old) != nil && peakTasks(s) <= peakTasks(old) {
		return nil
	}

	return err
}

// peakTasks returns how many slots the service can come to have without another update. A job keeps a slot for each
// completion.
func peakTasks(s *cluster.Service) uint64 {
	if j := s.Spec.Mode.ReplicatedJob; j != nil {
		_, total := cluster.JobCounts(j)
		return total
	}
	if a, _ := cluster.AutoscaleOf(&s.Spec); a != nil {
		return a.Max
	}

	return s.ConcurrentTasks()
}

package control

import (
	"cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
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

	return cmp.Or(err, checkMeshBackends(snap, s, old))
}

// maxMeshBackends limits a service's ports on the routing mesh times its tasks. Every node is sent each such pair.
const maxMeshBackends = 500_000

// checkMeshBackends rejects a service that grows beyond maxMeshBackends. old is nil for a new service.
func checkMeshBackends(snap *store.Snapshot, s, old *cluster.Service) error {
	count := countMeshBackends(snap, s)
	if count <= maxMeshBackends || old != nil && count <= countMeshBackends(snap, old) {
		return nil
	}

	ports := countMeshPorts(s)
	return invalidArgument("service %s asks for %d tasks, but with %d ports on the routing mesh it may have %d: "+
		"ask for fewer, or publish with mode=host", s.Spec.Name, count/ports, ports, maxMeshBackends/ports)
}

func countMeshPorts(s *cluster.Service) uint64 {
	return uint64(len(endpointSpec(s.Spec).Ports) - len(cluster.HostPorts(s.Spec.EndpointSpec)))
}

func countMeshBackends(snap *store.Snapshot, s *cluster.Service) uint64 {
	tasks := peakTasks(s)
	if s.Spec.Mode.Global != nil || s.Spec.Mode.GlobalJob != nil {
		for range store.List[*cluster.Node](snap) {
			tasks++
		}
	}

	return tasks * countMeshPorts(s)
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

// checkFileBytes rejects a service whose secrets and configs grow beyond what a task may have. old is nil for a new
// service.
func checkFileBytes(snap *store.Snapshot, s, old *cluster.Service) error {
	size := fileBytes(snap, s)
	if err := cluster.CheckFileBytes(size); err != nil && (old == nil || size > fileBytes(snap, old)) {
		return invalidArgument("service %s: %s", s.Spec.Name, err)
	}

	return nil
}

// fileBytes returns the size of a task's secrets and configs, before templates and secret drivers.
func fileBytes(snap *store.Snapshot, s *cluster.Service) (size int) {
	c := s.Spec.TaskTemplate.ContainerSpec
	if c == nil {
		return 0
	}

	for _, r := range c.Secrets {
		if secret, ok := store.Get[*cluster.SecretData](snap, r.SecretID); ok {
			size += len(secret.Data)
		}
	}

	for _, r := range c.Configs {
		if config, ok := store.Get[*cluster.Config](snap, r.ConfigID); ok {
			size += len(config.Spec.Data)
		}
	}

	return size
}

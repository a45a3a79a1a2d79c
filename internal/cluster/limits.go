package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"strconv"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// labelMaxReplicas is the swarm's label that sets how many tasks one service may have. 0 selects the default.
const labelMaxReplicas = "shoal.max-replicas"

const (
	// By default a service may have defaultTaskLimit tasks, or tasksPerNode for each node if that is more.
	defaultTaskLimit = 10_000
	tasksPerNode     = 500
	// maxTaskLimit is the highest limit. That many tasks take gigabytes of every manager's memory.
	maxTaskLimit = 1_000_000
	// bytesPerTask is the spec size above which the limit falls in proportion. In the Raft log and in snapshots, each
	// task carries a copy of its spec.
	bytesPerTask = 16 << 10
)

// MaxPreferences limits a service's placement preferences. The cost of ranking nodes grows with their square.
const MaxPreferences = 64

// maxFileBytes limits the secrets and configs of one task, which its node keeps in memory.
const maxFileBytes = 64 << 20

// CheckFileBytes returns an InvalidArgument error if a task may not have that many bytes of secrets and configs.
func CheckFileBytes(size int) error {
	if size <= maxFileBytes {
		return nil
	}

	return invalidArgument("secrets and configs of %d bytes are too large: a task may have %d MiB; "+
		"put large files into the image or a volume", size, maxFileBytes>>20)
}

// Each subnet and reserved address of a network is compared with the others, and with those of other networks.
const (
	maxSubnets      = 256
	maxAuxAddresses = 4096
)

// CheckIPAMSize returns an InvalidArgument error if a network of any driver has too many subnets or auxiliary
// addresses. ipam may be nil.
func CheckIPAMSize(ipam *network.IPAM) error {
	if ipam == nil {
		return nil
	}
	if n := len(ipam.Config); n > maxSubnets {
		return invalidArgument("%d subnets are too many: the maximum is %d; use larger ones", n, maxSubnets)
	}

	aux := 0
	for _, c := range ipam.Config {
		aux += len(c.AuxAddress)
	}
	if aux > maxAuxAddresses {
		return invalidArgument("%d auxiliary addresses are too many: the maximum is %d; use an ip-range",
			aux, maxAuxAddresses)
	}

	return nil
}

// ParseTaskLimit returns the value of [labelMaxReplicas] among a swarm's labels, or 0 if it is not set.
func ParseTaskLimit(labels map[string]string) (uint64, error) {
	text, ok := labels[labelMaxReplicas]
	if !ok {
		return 0, nil
	}

	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n > maxTaskLimit {
		return 0, invalidArgument("label %s: %q: must be a number from 1 to %d, or 0 for the default",
			labelMaxReplicas, text, maxTaskLimit)
	}

	return n, nil
}

// CheckTaskLimit returns an InvalidArgument error if the swarm cannot hold that many tasks of one service. sw may be
// nil.
func CheckTaskLimit(sw *Swarm, nodes iter.Seq[*Node], spec *swarm.ServiceSpec, tasks uint64) error {
	if tasks <= 1 {
		return nil
	}

	size := TaskSpecSize(spec)
	limit := configuredTaskLimit(sw)
	if limit == 0 {
		if tasks <= limitForSize(defaultTaskLimit, size) {
			return nil // no need to count the nodes
		}

		limit = defaultTaskLimitOf(nodes)
	}

	allowed := limitForSize(limit, size)
	if tasks <= allowed {
		return nil
	}

	subject := "one service"
	if allowed < limit {
		subject = fmt.Sprintf("a service with a spec of %d KiB", size>>10)
	}

	return invalidArgument("service %s asks for %d tasks, but this swarm holds at most %d of %s: "+
		"ask for fewer, or raise the limit of %d with \"shoal swarm update --max-replicas N\"",
		spec.Name, tasks, allowed, subject, limit)
}

// MaxTaskBytes returns how much the tasks of one service may have together, by [TaskSpecSize]. sw may be nil.
func MaxTaskBytes(sw *Swarm, nodes iter.Seq[*Node]) uint64 {
	return max(cmp.Or(configuredTaskLimit(sw), defaultTaskLimitOf(nodes)), defaultTaskLimit) * bytesPerTask
}

func configuredTaskLimit(sw *Swarm) (limit uint64) {
	if sw != nil {
		limit, _ = ParseTaskLimit(sw.Spec.Labels) // an invalid label counts as unset
	}
	return limit
}

func defaultTaskLimitOf(nodes iter.Seq[*Node]) (limit uint64) {
	for range nodes {
		limit += tasksPerNode
	}
	return min(max(limit, defaultTaskLimit), maxTaskLimit)
}

// limitForSize lowers a task limit for a large spec.
func limitForSize(limit, size uint64) uint64 {
	return min(limit, max(limit, defaultTaskLimit)*bytesPerTask/max(size, 1))
}

// TaskSpecSize estimates how many bytes each task copies from its service's spec.
func TaskSpecSize(spec *swarm.ServiceSpec) uint64 {
	data, _ := json.Marshal([]any{&spec.TaskTemplate, spec.Labels, HostPorts(spec.EndpointSpec)}) // plain data
	return uint64(len(data))
}

// ConcurrentTasks returns how many tasks a replicated service or job wants at a time, and 0 for a global one.
func (s *Service) ConcurrentTasks() uint64 {
	switch m := s.Spec.Mode; {
	case m.Global != nil, m.GlobalJob != nil:
		return 0
	case m.ReplicatedJob != nil:
		concurrent, total := JobCounts(m.ReplicatedJob)
		return min(concurrent, total)
	}

	return s.Replicas()
}

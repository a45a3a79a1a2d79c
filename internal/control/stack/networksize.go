package stack

import (
	"maps"
	"math/bits"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/apierr"
)

// maxDeployPorts keeps a deploy within one entry of the Raft log, where each port takes about 510 bytes.
const maxDeployPorts = 8000

// checkPortCount refuses a deploy with too many ports on the routing mesh, unless the stack has that many already.
func (s *submission) checkPortCount(snap *store.Snapshot) error {
	countPorts := func(spec *swarm.ServiceSpec) int {
		if spec.EndpointSpec == nil {
			return 0
		}
		return len(spec.EndpointSpec.Ports) - len(cluster.HostPorts(spec.EndpointSpec))
	}

	var wanted, had int
	for _, service := range s.Services {
		wanted += countPorts(&service.Spec)
	}
	for _, service := range snap.StackServices(s.stack) {
		had += countPorts(&service.Spec)
	}

	if wanted > max(had, maxDeployPorts) {
		return apierr.Invalid("stack %s has %d ports on the routing mesh, and a deploy may have %d: "+
			"use a smaller range, or network_mode: host", s.stack, wanted, maxDeployPorts)
	}
	return nil
}

// checkNetworkSizes refuses a deploy that asks a network for more addresses than it has, and than before. Such a deploy
// would start some services, and wait forever for the others. after is the rehearsal.
func (s *submission) checkNetworkSizes(before, after *store.Snapshot) error {
	if !s.cause.IsDeploy() {
		return nil
	}

	first, needed := len(s.out.Findings), countNeededAddresses(after)
	for _, id := range slices.Sorted(maps.Keys(needed)) {
		n, exists := store.Get[*cluster.Network](after, id)
		if !exists {
			continue
		}

		need, size := needed[id], countAddresses(n)
		if need <= size || need <= countNeededAddresses(before)[id] {
			continue
		}

		// An update needs room for the old and the new task of a replica.
		s.report(check.SmallNetwork, "network %s has %d addresses, and its services need %d, one for each service and "+
			"each task: use fewer tasks, or a new network with a /%d as the subnet in its ipam.config",
			n.Spec.Name, size, need, 32-bits.Len64(2*need))
	}
	return check.RefuseFindings(s.out.Findings[first:])
}

// countNeededAddresses returns, by the ID of a network, how many IPv4 addresses its services need at least. It leaves
// out the tasks of jobs and of global services, whose number varies.
func countNeededAddresses(snap *store.Snapshot) map[string]uint64 {
	needed := map[string]uint64{}
	for s := range store.List[*cluster.Service](snap) {
		var count uint64
		if s.Spec.Mode.Replicated != nil {
			count = s.Replicas()
		}
		if e := s.Spec.EndpointSpec; e == nil || e.Mode != swarm.ResolutionModeDNSRR {
			count++
		}

		for _, id := range cluster.SwarmNetworkIDs(&s.Spec.TaskTemplate) {
			needed[id] += count
		}
	}
	return needed
}

// countAddresses returns how many IPv4 addresses a network has for services and tasks. Those outside an ip_range count,
// because a service can ask for them.
func countAddresses(n *cluster.Network) (count uint64) {
	const reserved = 3 // the network's own address, the gateway and the broadcast address
	for _, c := range n.Subnets() {
		if c.Subnet.Addr().Is4() {
			count += max(uint64(1)<<(32-c.Subnet.Bits()), reserved) - reserved
		}
	}
	return count
}

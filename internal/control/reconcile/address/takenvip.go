package address

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A task with [cluster.Task.TakesVIP] gets its service's VIPs as its own addresses. Their claims stay with the service,
// so the task never waits for an earlier task to release them, not even for one on a lost node.

// findVIPOwner returns the service whose VIPs the task takes on a network, or nil if the task gets other addresses.
func (a *allocator) findVIPOwner(t *cluster.Task, n *cluster.Network) *cluster.Service {
	if !t.TakesVIP || t.IsSide() || n.Spec.Ingress || findFixedAddress(t, n.ID).IsValid() {
		return nil
	}

	svc, ok := store.Get[*cluster.Service](a.snap, t.ServiceID)
	if !ok || !slices.Contains(svc.NetworkIDs(), n.ID) {
		return nil
	}
	if e := svc.Spec.EndpointSpec; e != nil && e.Mode == swarm.ResolutionModeDNSRR {
		return nil
	}
	return svc
}

// takeVIPs returns a service's VIPs on a network. It rewrites their claims unchanged, so that the allocation conflicts
// with a plan that releases them.
func (a *allocator) takeVIPs(
	svc *cluster.Service,
	networkID string,
) (addrs []netip.Prefix, claims []store.Change, problem string) {
	for _, v := range svc.Endpoint.VirtualIPs {
		if v.NetworkID != networkID {
			continue
		}

		addrs = append(addrs, v.Addr)
		if c, ok := store.Get[*cluster.Claim](a.snap, cluster.ClaimAddr(networkID, v.Addr.Addr())); ok {
			claims = append(claims, store.PutSpec(c.Clone()))
		}
	}
	if len(addrs) > 0 {
		return addrs, claims, ""
	}

	// A new service gets its VIPs in this round. That is worth a message only if a subnet is full.
	if _, _, problems := allocateVIPs(a.snap, svc, swarm.ResolutionModeVIP); len(problems) > 0 {
		return nil, nil, problems[0]
	}
	a.freeSoon = true
	return nil, nil, "its service has no address yet"
}

// awaitsVIP reports whether a new task of the service has yet to take its VIPs.
func awaitsVIP(snap *store.Snapshot, serviceID string) bool {
	for t := range snap.TasksInSlot(serviceID, 1) {
		if t.TakesVIP && needsAllocation(t) {
			return true
		}
	}
	return false
}

// isTakenByTask reports whether a task still has an address of a service, which may have been removed meanwhile.
func isTakenByTask(snap *store.Snapshot, serviceID, networkID string, addr netip.Addr) bool {
	for t := range snap.TasksInSlot(serviceID, 1) {
		if usesAddress(t, networkID, addr) {
			return true
		}
	}
	return false
}

func usesAddress(t *cluster.Task, networkID string, addr netip.Addr) bool {
	return !t.Ended() && slices.ContainsFunc(t.Addresses(networkID), func(p netip.Prefix) bool { return p.Addr() == addr })
}

package address

import (
	"fmt"
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// findFixedAddress returns the address that a replica's template asks for on a network, or the zero address.
func findFixedAddress(t *cluster.Task, networkID string) netip.Addr {
	for _, n := range t.Spec.Networks {
		if n.Target == networkID && !t.IsSide() && !t.IsProbe {
			return cluster.FixedAddress(n)
		}
	}
	return netip.Addr{}
}

// listFixedAddresses returns the addresses that the services of a network's stack ask for, or are about to.
func listFixedAddresses(snap *store.Snapshot, n *cluster.Network) (addrs []netip.Addr) {
	for _, s := range homes.PlannedServices(snap, n.Spec.Labels[cluster.LabelStack]) {
		for _, attachment := range s.Spec.TaskTemplate.Networks {
			if addr := cluster.FixedAddress(attachment); addr.IsValid() {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}

// explainTaken says who has a fixed address. It returns "" if that is nobody.
func (a *allocator) explainTaken(networkID string, addr netip.Addr) string {
	c, ok := store.Get[*cluster.Claim](a.snap, cluster.ClaimAddr(networkID, addr))
	if !ok {
		return ""
	}

	t, isTask := store.Get[*cluster.Task](a.snap, c.Owner)
	if isTask && !t.WantsToRun() {
		a.freeSoon = a.freeSoon || a.snap.MayBeRunning(t)
		return fmt.Sprintf("its address %s is still in use on %s: wait for that node, or remove it",
			addr, homes.Hostname(a.snap, t.NodeID))
	}
	return fmt.Sprintf("its address %s is in use by %s: choose another", addr, c.OwnerName)
}

package control

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// checkFloatingAddresses returns an error if a floating address that spec adds is unusable or taken. It
// asks the subnet, so it must not run in a transaction.
func (m *Manager) checkFloatingAddresses(spec swarm.Spec) error {
	snap := m.Store.Snapshot()
	added, err := cluster.ParseFloatingAddresses(spec.Labels)
	if err != nil {
		return err
	}

	current := snap.Swarm().FloatingAddresses()
	added = slices.DeleteFunc(added, func(a netip.Addr) bool { return slices.Contains(current, a) })
	for _, addr := range added {
		for n := range store.List[*cluster.Node](snap) { // a node that is down would not respond
			if n.Status.Addr == addr.String() || n.DataPathAddr == addr {
				return invalidArgument("invalid floating address %s: it belongs to node %s: choose an unused one",
					addr, n.Description.Hostname)
			}
		}

		if m.CheckFloating == nil {
			continue
		}
		if err := m.CheckFloating(addr); err != nil {
			return invalidArgument("invalid floating address %s: %s", addr, err)
		}
	}

	return nil
}

package balance

import (
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
)

// Connections returns the number of connections that the routing mesh has opened to each local task, by mesh address.
// A counter restarts after ten idle minutes. The map is nil outside a swarm.
func (t *Table) Connections() (map[netip.Addr]uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.have == nil || t.have.Mesh == nil {
		return nil, nil
	}

	out := map[netip.Addr]uint64{}
	for _, f := range t.have.families() {
		m := t.have.mesh(f.IP)
		if m == nil {
			continue
		}

		all, err := t.conn.Elements(f.table(), f.connections)
		if err != nil {
			return nil, err
		}

		for _, e := range all {
			if addr, ok := netip.AddrFromSlice(e.Key); ok {
				out[network.MapToSubnet(addr, m.Subnet, t.have.Mesh.Subnet)] += e.Packets
			}
		}
	}

	return out, nil
}

// countersToKeep returns the kernel's counters in a set, for the ruleset that replaces its present one. They
// must never keep that from loading, so it leaves out what it cannot read and what the new set would refuse.
func (t *Table) countersToKeep(f *family, set rule.Set) []rule.Element {
	all, _ := t.conn.Elements(f.table(), set) // the first ruleset has no predecessor

	all = slices.DeleteFunc(all, func(e rule.Element) bool {
		return len(e.Key) != int(set.Key.Size) || e.Packets == 0 || e.Expires == 0 || e.Expires > set.Timeout
	})
	return all[:min(len(all), int(set.Dynamic))]
}

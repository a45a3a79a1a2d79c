package balance

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables"

	"shoal.dev/shoal/internal/network"
)

// connectionsSet has the addresses of this node's tasks and how many connections were begun to each through the mesh.
const connectionsSet = "connections"

// Connections is how many connections were begun to each task of this node through published ports, by the task's address on
// the mesh. They count from zero again where the ruleset was written anew or nobody came for ten minutes. It is nil outside a
// swarm.
func (t *Table) Connections() (map[netip.Addr]uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.have == nil || t.have.Mesh == nil {
		return nil, nil
	}

	out := map[netip.Addr]uint64{}
	for _, f := range t.have.families() {
		m := t.have.mesh(f.Family)
		if m == nil {
			continue
		}

		all, err := t.conn.GetSetElements(&nftables.Set{Table: f.table(), Name: connectionsSet, KeyType: f.addrType})
		if err != nil {
			return nil, fmt.Errorf("read the counters of nftables: %w", err)
		}

		for _, e := range all {
			if addr, ok := netip.AddrFromSlice(e.Key); ok && e.Counter != nil {
				out[network.Twin(addr, m.Subnet, t.have.Mesh.Subnet)] += e.Counter.Packets
			}
		}
	}

	return out, nil
}

package balance

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables"

	"shoal.dev/shoal/internal/network"
)

// connectionsSet counts new mesh connections per local task address.
const connectionsSet = "connections"

// Connections returns the number of connections that the routing mesh has opened to each local task, by mesh address.
// A counter restarts when the ruleset is rewritten and after ten idle minutes. The map is nil outside a swarm.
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
				out[network.MapToSubnet(addr, m.Subnet, t.have.Mesh.Subnet)] += e.Counter.Packets
			}
		}
	}

	return out, nil
}

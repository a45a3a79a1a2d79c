package overlay

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/sockets"
)

// meshConflicts lists the parts of the host that the routing mesh shadows: processes that listen on a published port,
// whose clients reach a task instead, and subnets that overlap the mesh. It skips ports and subnets that old had
// already. old may be nil.
func (k *Kernel) meshConflicts(old, current *network.Ingress) []network.Finding {
	if current == nil {
		return nil
	}

	known := map[string]bool{}
	name := func(p network.Port) string { return fmt.Sprintf("%d/%s", p.Published, p.Protocol) }
	if old != nil {
		for _, p := range old.Ports {
			known[name(p)] = true
		}
	}

	var found []network.Finding
	if old == nil || old.Subnet != current.Subnet {
		found = k.subnetConflicts(current.Subnet)
	}

	_ = k.host.Do(func() error {
		listening := map[string]map[uint16]bool{}
		for _, p := range current.Ports {
			// A port that is published on specific addresses is meant to be shared with the host.
			if known[name(p)] || p.Publishing.IsRestricted() {
				continue
			}

			if listening[p.Protocol] == nil {
				listening[p.Protocol] = sockets.ListeningPorts(p.Protocol)
			}

			if !listening[p.Protocol][p.Published] {
				continue
			}

			if owner, held := sockets.Owner(p.Protocol, netip.IPv4Unspecified(), p.Published); held {
				found = append(found, network.Finding{Network: network.MeshNetwork, What: fmt.Sprintf(
					"%s listens on port %s, which a service publishes on every node: connections go to the service",
					cmp.Or(owner, "a process"), name(p))})
			}
		}

		return nil
	})

	return found
}

// subnetConflicts lists the host's subnets that overlap the mesh subnet. The swarm's first manager chose that subnet
// to avoid its own networks, but could not know those of later nodes.
func (k *Kernel) subnetConflicts(meshSubnet netip.Prefix) (found []network.Finding) {
	used, err := k.HostPrefixes()
	if err != nil {
		return nil // left to the next check
	}

	for i := range used {
		used[i] = used[i].Masked()
	}

	slices.SortFunc(used, netip.Prefix.Compare)
	for _, p := range slices.Compact(used) {
		if p.Overlaps(meshSubnet) && !p.IsSingleIP() {
			found = append(found, network.Finding{Network: network.MeshNetwork, What: fmt.Sprintf(
				"the host is in %s, which overlaps the routing mesh's subnet %s: "+
					"a task may shadow an address there; recreate the ingress network with another subnet",
				p, meshSubnet)})
		}
	}

	return found
}

// nodesWithoutTunnel lists the nodes that the mesh leaves out. They are no error: one such node would then keep all
// others from starting tasks.
func nodesWithoutTunnel(d network.Desired) (found []network.Finding) {
	if d.SelfIndex() < 0 {
		return nil
	}

	self := d.Ingress.Nodes[d.SelfIndex()]
	for _, n := range d.Ingress.Nodes {
		if !canTunnel(self, n) {
			found = append(found, network.Finding{Network: network.MeshNetwork, Node: n.ID, What: fmt.Sprintf(
				"cannot tunnel from %s to %s, the address of node %s: "+
					"give both nodes addresses of the same family with --data-path-addr",
				self.Underlay, n.Underlay, n.ID)})
		}
	}

	return found
}

// logMeshConflicts warns about conflicts that are new since old. The caller must hold k.mu.
func (k *Kernel) logMeshConflicts(old *network.Desired) {
	var before *network.Ingress
	if old != nil {
		if old.Ingress.Equal(k.want.Ingress) {
			return
		}

		before = old.Ingress
	}

	for _, f := range k.meshConflicts(before, k.want.Ingress) {
		k.cfg.Log.Warn("the routing mesh hides a part of this host", "reason", f.What)
	}
}

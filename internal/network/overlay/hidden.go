package overlay

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/sockets"
)

// meshConflicts is what the routing mesh takes the place of on the host: processes that listen on a port that it publishes, as whoever
// connects reaches a task instead, and subnets with addresses that tasks may have. was is the mesh of before; what that hid is left out.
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
			// At some addresses only, the port is meant to be shared.
			if known[name(p)] || p.Publishing != nil && len(p.Publishing.At) > 0 {
				continue
			}

			if listening[p.Protocol] == nil {
				listening[p.Protocol] = sockets.ListeningPorts(p.Protocol)
			}

			if !listening[p.Protocol][p.Published] {
				continue
			}

			if owner, still := sockets.Owner(p.Protocol, netip.IPv4Unspecified(), p.Published); still {
				found = append(found, network.Finding{Network: network.MeshNetwork, What: fmt.Sprintf(
					"%s listens on port %s, which a service publishes on every node: connections go to the service", cmp.Or(owner, "a process"), name(p))})
			}
		}

		return nil
	})
	return found
}

// subnetConflicts are the subnets that the host is in and that overlap the routing mesh's. The first manager's host is in none.
func (k *Kernel) subnetConflicts(mesh netip.Prefix) (found []network.Finding) {
	used, err := k.Routed()
	if err != nil {
		return nil // whoever looks next says so
	}

	for i := range used {
		used[i] = used[i].Masked()
	}

	slices.SortFunc(used, netip.Prefix.Compare)
	for _, p := range slices.Compact(used) {
		if p.Overlaps(mesh) && !p.IsSingleIP() {
			found = append(found, network.Finding{Network: network.MeshNetwork, What: fmt.Sprintf(
				"the host is in %s, which overlaps the routing mesh's subnet %s: a task may hide what has its address there; make the ingress network anew with another subnet", p, mesh)})
		}
	}

	return found
}

// logMeshConflicts logs what the mesh newly hides. k.mu is held.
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

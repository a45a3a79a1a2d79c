package agent

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// meshAddr is the task's address on the routing mesh: the one on no network that its specification names.
func meshAddr(t *cluster.Task) netip.Addr {
	targets := cluster.Targets(&t.Spec)
	for _, a := range t.NetworksAttachments {
		if len(a.Addresses) > 0 && !slices.Contains(targets, a.Network.ID) {
			return a.Addresses[0].Addr()
		}
	}
	return netip.Addr{}
}

// addNetworks puts a task's container on its networks, with the addresses that the swarm gave it. Beside them it is on the
// host's network bridge, which is its way out, unless all of them lead nowhere else.
func addNetworks(t *cluster.Task, spec *engine.Spec, overlays []*network.Overlay) {
	allInternal := !spec.Ingress.IsValid() && !cluster.On(&t.Spec, cluster.BridgeNetwork)
	first := ""
	for _, id := range cluster.Targets(&t.Spec) {
		addr := t.Address(id)
		if !addr.IsValid() {
			continue
		}

		if spec.Networks == nil {
			spec.Networks = map[string]*apinetwork.EndpointSettings{}
		}

		endpoint := &apinetwork.EndpointSettings{IPAMConfig: &apinetwork.EndpointIPAMConfig{
			IPv4Address: addr,
			IPv6Address: t.Address6(id),
		}}
		for _, n := range t.Spec.Networks {
			if n.Target == id {
				endpoint.Aliases, endpoint.DriverOpts = slices.Clone(n.Aliases), maps.Clone(n.DriverOpts)
			}
		}

		spec.Networks[id] = endpoint
		i := slices.IndexFunc(overlays, func(o *network.Overlay) bool { return o.ID == id })
		allInternal = allInternal && i >= 0 && overlays[i].Internal
		if first == "" {
			first = id
		}
	}

	if first != "" && allInternal {
		spec.HostConfig.NetworkMode = container.NetworkMode(first)
	}
}

// currentOverlays are those that the node knows at the moment.
func (a *Agent) currentOverlays() []*network.Overlay {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.overlays
}

// Network is what the node's network is to be, and why the kernel does not hold it; nil if it does or is about to.
func (a *Agent) Network() (network.Desired, error) {
	a.applier.mu.Lock()
	defer a.applier.mu.Unlock()
	return a.applier.desired, a.applier.status.err
}

package agent

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// addNetworks adds the task's networks to a container spec, with the addresses that the swarm allocated. The
// container also stays on the host's default bridge for outbound traffic, unless all its networks are internal.
func addNetworks(t *cluster.Task, spec *engine.Spec, overlays []*network.Overlay) {
	allInternal := !spec.Ingress.IsValid() && !cluster.UsesNetwork(&t.Spec, cluster.BridgeNetwork)
	first := ""
	for _, id := range cluster.SwarmNetworkIDs(&t.Spec) {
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

	if first == "" {
		return
	}

	if allInternal {
		spec.HostConfig.NetworkMode = container.NetworkMode(first)
	} else {
		spec.Networks[cluster.BridgeNetwork] = &apinetwork.EndpointSettings{}
	}
}

// currentOverlays returns the overlay networks assigned to the node.
func (a *Agent) currentOverlays() []*network.Overlay {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.overlays
}

// DesiredNetwork returns the node's desired network state and the error, if any, from the last attempt to apply one.
func (a *Agent) DesiredNetwork() (network.Desired, error) {
	a.applier.mu.Lock()
	defer a.applier.mu.Unlock()
	return a.applier.desired, a.applier.status.err
}

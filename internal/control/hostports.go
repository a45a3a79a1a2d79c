package control

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
)

// checkHostPorts rejects a port that one service publishes on the routing mesh, and thus on every node, and another
// in host mode. Services may share a host-mode port, because placement keeps their tasks apart.
//
// As in Swarm, the check is not atomic. Two concurrent requests may both pass; the nodes then refuse the port to the
// tasks of one service.
func checkHostPorts(ctx context.Context, snap *store.Snapshot, s *cluster.Service) error {
	mesh := map[cluster.HostPort]bool{}
	for _, p := range endpointSpec(s.Spec).Ports {
		port := cluster.HostPort{Protocol: portProtocol(p), Port: p.PublishedPort}
		if p.PublishedPort == 0 {
			continue
		}

		if p.PublishMode != swarm.PortConfigPublishModeHost {
			mesh[port] = true
			continue
		}

		cl, ok := store.Get[*cluster.Claim](snap, cluster.ClaimPort(port.Protocol, port.Port))
		if ok && cl.Owner != s.ID {
			return refusePort(ctx, snap, port.Port, "an ingress port", cl.OwnerName, cl.Owner)
		}
	}

	if len(mesh) == 0 {
		return nil
	}

	for other := range snap.ServicesWithHostPorts() {
		if other.ID == s.ID {
			continue
		}

		for _, port := range cluster.FixedHostPorts(endpointSpec(other.Spec).Ports) {
			if mesh[port] {
				return refusePort(ctx, snap, port.Port, "a host-published port", other.Spec.Name, other.ID)
			}
		}
	}

	return nil
}

// PortTakenError refuses a port that another service has. It is an InvalidArgument error.
type PortTakenError struct {
	error
	// Owner is the name of that service, which the user may not be allowed to see.
	Owner string
}

func (e PortTakenError) Unwrap() error { return e.error }

// refusePort returns a [PortTakenError]. Its message names the service only if the person in ctx sees it.
func refusePort(ctx context.Context, snap *store.Snapshot, port uint32, kind, name, id string) error {
	view, owner := visible.To(ctx), fmt.Sprintf("service '%s' (%s)", name, id)
	if _, ok := visible.Get[*cluster.Service](view, snap, id); !ok && !view.SeesStack("") {
		owner = "another stack's service"
	}
	return PortTakenError{invalidArgument("port '%d' is already in use by %s as %s", port, owner, kind), name}
}

// checkClearOfManagers rejects a mesh port that is that of a manager or of its tunnels. Nodes could not reconnect,
// and once the quorum is lost, the service could not even be removed. A service that has such a port already may keep
// it, so that it can be fixed step by step. old is nil for a new service.
func checkClearOfManagers(ctx context.Context, snap *store.Snapshot, s, old *cluster.Service) error {
	if len(endpointSpec(s.Spec).Ports) == 0 {
		return nil
	}

	newlyTakes := func(protocol string, addr netip.AddrPort) bool {
		return meshTakes(s, protocol, addr) && (old == nil || !meshTakes(old, protocol, addr))
	}

	tunnelPort, _ := DataPathPort(snap.Swarm().DataPathPort) // validated by `swarm init`
	for n := range store.List[*cluster.Node](snap) {
		if n.ManagerStatus == nil {
			continue
		}
		if newlyTakes("udp", netip.AddrPortFrom(n.TunnelAddr(), tunnelPort)) {
			return invalidArgument("port '%d/udp' is already in use by the tunnels between nodes: choose another",
				tunnelPort)
		}

		addr, err := netip.ParseAddrPort(n.ManagerStatus.Addr)
		if err == nil && newlyTakes("tcp", addr) {
			manager := n.Description.Hostname
			if visible.To(ctx).SeesStack("") {
				manager += " at " + addr.String()
			}
			return invalidArgument("port '%d' is already in use by manager %s: choose another", addr.Port(), manager)
		}
	}

	return nil
}

// meshTakes reports whether the routing mesh sends what arrives at addr to the tasks of s.
func meshTakes(s *cluster.Service, protocol string, addr netip.AddrPort) bool {
	for _, p := range endpointSpec(s.Spec).Ports {
		onMesh := p.PublishMode != swarm.PortConfigPublishModeHost
		if onMesh && p.PublishedPort == uint32(addr.Port()) && portProtocol(p) == protocol {
			publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // validated with the spec
			options, _ := publishing.For(p)
			return options.ListensOn(addr.Addr())
		}
	}
	return false
}

// staysAsChosen reports whether s has the explicit port p, and now leaves its number to the swarm. As in Swarm, it then
// keeps that number, which matters for a port that an import has written into the spec.
func staysAsChosen(p swarm.PortConfig, s *cluster.Service) bool {
	chosen := p
	chosen.PublishedPort = 0
	return slices.Contains(s.Endpoint.Ports, p) && slices.Contains(endpointSpec(s.Spec).Ports, chosen)
}

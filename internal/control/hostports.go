package control

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// checkHostPorts rejects a port that one service publishes on the routing mesh, and thus on every node, and another
// in host mode. Services may share a host-mode port, because placement keeps their tasks apart.
//
// As in Swarm, the check is not atomic. Two concurrent requests may both pass; the nodes then refuse the port to the
// tasks of one service.
func checkHostPorts(snap *store.Snapshot, s *cluster.Service) error {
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
			return invalidArgument("port '%d' is already in use by service '%s' (%s) as an ingress port",
				port.Port, cl.OwnerName, cl.Owner)
		}
	}

	if len(mesh) == 0 {
		return nil
	}

	for other := range store.List[*cluster.Service](snap) {
		if other.ID == s.ID {
			continue
		}

		for _, port := range cluster.FixedHostPorts(endpointSpec(other.Spec).Ports) {
			if mesh[port] {
				return invalidArgument("port '%d' is already in use by service '%s' (%s) as a host-published port",
					port.Port, other.Spec.Name, other.ID)
			}
		}
	}

	return nil
}

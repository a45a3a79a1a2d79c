package control

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// dockerPortsTimeout limits the wait for all nodes to list Docker's ports.
	dockerPortsTimeout = 2 * time.Second
	// maxDockerPortsCalls limits the nodes that are asked at a time.
	maxDockerPortsCalls = 64
)

// checkClearOfDocker rejects a port that Docker holds on a node where spec would take it. The routing mesh would
// silently get Docker's clients, and a task in host mode would fail. The ports that old has may stay; it is nil for a
// new service.
//
// It asks the nodes, so it must not run in a transaction. A node that does not answer counts as clear.
func (m *Manager) checkClearOfDocker(ctx context.Context, spec swarm.ServiceSpec, old *cluster.Service) error {
	added := addedPorts(spec, old)
	if len(added) == 0 || m.DockerPorts == nil {
		return nil
	}
	if m.isFork && spec.Labels[cluster.LabelTakeover] != "" {
		return nil // a takeover's plan: Docker lets go of the port before the service is created
	}

	s := &cluster.Service{}
	s.Spec = spec
	nodes := slices.SortedFunc(store.List[*cluster.Node](m.Store.Snapshot()), func(a, b *cluster.Node) int {
		return cmp.Compare(nodeName(a), nodeName(b))
	})

	for i, listeners := range m.listDockerPorts(ctx, nodes) {
		for _, l := range listeners {
			takes := func(p swarm.PortConfig) bool { return takesFrom(l, s, p, nodes[i]) }
			if !slices.ContainsFunc(added, takes) {
				continue
			}

			owner := "Docker"
			if visible.To(ctx).SeesStack("") {
				owner += "'s " + l.Owner
			}

			return invalidArgument("port '%d' is already in use on node %s by %s: "+
				"stop the container or service that publishes it in Docker, or choose another port",
				l.Addr.Port(), nodeName(nodes[i]), owner)
		}
	}

	return nil
}

// addedPorts returns the explicit ports of spec that old, which may be nil, does not publish in the same mode.
func addedPorts(spec swarm.ServiceSpec, old *cluster.Service) []swarm.PortConfig {
	var had []swarm.PortConfig
	if old != nil {
		had = slices.Concat(endpointSpec(old.Spec).Ports, old.Endpoint.Ports)
	}

	return slices.DeleteFunc(slices.Clone(endpointSpec(spec).Ports), func(p swarm.PortConfig) bool {
		return p.PublishedPort == 0 || slices.ContainsFunc(had, func(h swarm.PortConfig) bool {
			return h.PublishedPort == p.PublishedPort && portProtocol(h) == portProtocol(p) &&
				h.PublishMode == p.PublishMode
		})
	})
}

// listDockerPorts returns Docker's listeners on each of the nodes.
func (m *Manager) listDockerPorts(ctx context.Context, nodes []*cluster.Node) [][]sockets.Listener {
	ctx, cancel := context.WithTimeout(ctx, dockerPortsTimeout)
	defer cancel()

	all := make([][]sockets.Listener, len(nodes))
	var calls errgroup.Group
	calls.SetLimit(maxDockerPortsCalls)
	for i, n := range nodes {
		if n.Status.State == swarm.NodeStateReady {
			calls.Go(func() error {
				all[i], _ = m.DockerPorts(ctx, n.ID) // one node's trouble must not stop all deploys
				return nil
			})
		}
	}

	_ = calls.Wait()
	return all
}

// takesFrom reports whether the port p of s would collide with a listener on a node.
func takesFrom(l sockets.Listener, s *cluster.Service, p swarm.PortConfig, n *cluster.Node) bool {
	if p.PublishedPort != uint32(l.Addr.Port()) || portProtocol(p) != l.Protocol {
		return false
	}
	if p.PublishMode == swarm.PortConfigPublishModeHost && !homes.Suits(n, s) {
		return false
	}

	publishing, _ := cluster.PortPublishingOf(s.Spec.Labels) // validated with the spec
	options, _ := publishing.For(p)
	if !l.Addr.Addr().IsUnspecified() {
		return options.ListensOn(l.Addr.Addr())
	}

	return !options.IsRestricted() || slices.ContainsFunc(append(slices.Clone(n.Addrs), loopback), options.ListensOn)
}

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1})

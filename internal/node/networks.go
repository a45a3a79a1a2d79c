package node

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/network/local"
	"shoal.dev/shoal/internal/node/manager"
	"shoal.dev/shoal/internal/node/rpc"
)

// networkBackend implements [httpapi.Networks] by merging the engine's local networks with the swarm's.
type networkBackend struct{ node *localNode }

// listAll returns the local networks and, on a manager, all swarm networks. The host's part is for admins.
func (b networkBackend) listAll(ctx context.Context) ([]network.Inspect, error) {
	swarmNets, err := b.node.control.Networks(ctx)
	if !visible.To(ctx).IsWhole() {
		return swarmNets, err
	}

	all := b.withGwbridge(b.node.engine.LocalNetworks())
	if err != nil {
		return all, nil // includes the swarm networks in use on this host
	}

	// Hide removed swarm networks. They linger until their last container exits, and their name may have been reused.
	exists := make(map[string]bool, len(swarmNets))
	for _, nw := range swarmNets {
		exists[nw.ID] = true
	}
	all = slices.DeleteFunc(all, func(l network.Inspect) bool { return l.Scope == "swarm" && !exists[l.ID] })

	localIndex := make(map[string]int, len(all))
	for i, l := range all {
		localIndex[l.ID] = i
	}

	all = slices.Grow(all, len(swarmNets))
	for _, nw := range swarmNets {
		at, isLocal := localIndex[nw.ID]
		if !isLocal {
			all = append(all, nw)
			continue
		}

		nw.Containers = all[at].Containers
		all[at] = nw
	}

	return all, nil
}

func (b networkBackend) Networks(ctx context.Context, filters map[string][]string) ([]network.Inspect, error) {
	f, err := local.NewFilter(filters)
	if err != nil {
		return nil, err
	}

	all, err := b.listAll(ctx)
	if err != nil {
		return nil, err
	}

	return f.Select(all), nil
}

func (b networkBackend) Network(ctx context.Context, ref, scope string, verbose bool) (*network.Inspect, error) {
	if scope == "swarm" && cluster.IsNodeLocalNetwork(ref) {
		// Predefined networks exist on every node, so services can refer to them in swarm scope.
		nw := &network.Inspect{}
		nw.ID = ref
		nw.Name = ref
		nw.Driver = ref
		nw.Scope = scope
		return nw, nil
	}

	all, err := b.listAll(ctx)
	if err != nil {
		return nil, err
	}

	nw, err := local.Pick(all, ref, scope)
	if err != nil || nw.Scope != "swarm" {
		return nw, err
	}

	if more, err := b.node.control.Network(ctx, nw.ID, verbose); err == nil {
		nw.Peers = more.Peers
		nw.Services = more.Services
	}

	return nw, nil
}

// CreateNetwork creates overlay networks in the swarm and all others locally.
func (b networkBackend) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error) {
	if err := cluster.CheckIPAMSize(r.IPAM); err != nil {
		return nil, err
	}

	if r.Driver == "overlay" || r.Scope == "swarm" || r.Ingress {
		// Other nodes respond that they are not managers.
		if b.node.manager() != nil {
			if err := b.checkSwarmName(r.Name); err != nil {
				return nil, err
			}
		}

		id, err := b.node.changeSwarmNetwork(ctx, manager.NetworkChange{Create: &r})
		if err != nil {
			return nil, err
		}

		return &network.CreateResponse{ID: id}, nil
	}

	if err := refuseGwbridge(r.Name); err != nil {
		return nil, err
	}

	if all, err := b.node.control.Networks(ctx); err == nil {
		for _, nw := range all {
			if nw.Name == r.Name {
				return nil, errdefs.ErrConflict.WithMessage(fmt.Sprintf("network with name %s already exists", r.Name))
			}
		}
	}

	nw, err := b.node.engine.CreateNetwork(ctx, r)
	if err != nil {
		return nil, err
	}

	return &network.CreateResponse{ID: nw.ID, Warning: local.OptionWarning(r.Name, r.Options)}, nil
}

func (b networkBackend) checkSwarmName(name string) error {
	return local.CheckSwarmName(b.withGwbridge(b.node.engine.LocalNetworks()), name)
}

func (b networkBackend) RemoveNetwork(ctx context.Context, ref string) error {
	nw, err := b.Network(ctx, ref, "", false)
	if err != nil {
		return err
	}

	if nw.Scope == "swarm" {
		_, err := b.node.changeSwarmNetwork(ctx, manager.NetworkChange{Remove: nw.ID})
		return err
	}

	if nw.Name == gwbridge {
		return errdefs.ErrPermissionDenied.WithMessage(gwbridge + " is a pre-defined network and cannot be removed")
	}

	return b.node.engine.RemoveNetwork(ctx, nw.ID)
}

func (b networkBackend) PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error) {
	out, err := b.node.engine.PruneNetworks(ctx, filters)
	if err != nil {
		return nil, err
	}

	all, err := b.node.control.Networks(ctx)
	if err != nil {
		return out, nil // a worker, or no swarm
	}

	list, err := ledger.PrunableNetworks(all, filters)
	if err != nil {
		return nil, err
	}

	for _, nw := range list {
		switch _, err := b.node.changeSwarmNetwork(ctx, manager.NetworkChange{Remove: nw.ID, Unused: true}); {
		case err == nil:
			out.NetworksDeleted = append(out.NetworksDeleted, nw.Name)
		case ctx.Err() != nil:
			return nil, err
		} // any other error means that the network is in use
	}

	return out, nil
}

func (b networkBackend) Connect(ctx context.Context, ref, container string, settings *network.EndpointSettings) error {
	return b.node.engine.Connect(ctx, ref, container, settings)
}

func (b networkBackend) Disconnect(ctx context.Context, ref, container string, force bool) error {
	return b.node.engine.Disconnect(ctx, ref, container, force)
}

// changeSwarmNetwork creates or removes a swarm network through the leader.
func (n *localNode) changeSwarmNetwork(ctx context.Context, change manager.NetworkChange) (id string, err error) {
	m := n.manager()
	if m == nil {
		return change.Apply(ctx, n.control) // fails with the right message for this node's state
	}

	return m.ChangeNetwork(ctx, change)
}

// handleNetworkReport checks and repairs this node's networks on behalf of a manager.
func (n *localNode) handleNetworkReport(w http.ResponseWriter, r *http.Request) {
	m := n.member.Load()
	if m == nil || m.agent.Load() == nil {
		rpc.Respond(w, nil, errdefs.ErrUnavailable.WithMessage("the node's agent is not running yet"))
		return
	}

	var out rpc.NetworkReport
	found, err := n.kernel.Check(r.Context())
	desired, failed := m.agent.Load().DesiredNetwork()
	out.Told = desired
	out.Found = found
	if err := cmp.Or(err, failed); err != nil {
		out.Failed = err.Error()
	}

	rpc.Respond(w, out, nil)
}

// CheckNetworks implements [httpapi.Maintenance].
func (n *localNode) CheckNetworks(ctx context.Context, ref string) (*shoalapi.NetworkCheck, error) {
	m, err := n.requireManager()
	if err != nil {
		return nil, err
	}

	return m.CheckNetworks(ctx, ref)
}

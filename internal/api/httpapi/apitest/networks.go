package apitest

import (
	"context"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/network/fake"
	"shoal.dev/shoal/internal/network/local"
)

// Networks manages local networks in memory, with the real validation. It only records connects and disconnects.
type Networks struct {
	localNetworks
	Calls []string                  // "connect NETWORK CONTAINER" and "disconnect NETWORK CONTAINER FORCE"
	Last  *network.EndpointSettings // from the last Connect
}

// localNetworks implements the network methods shared by Engine and Networks.
type localNetworks struct{ net fake.Network }

func (n *localNetworks) LocalNetworks() []network.Inspect { return n.net.LocalNetworks() }

func (n *localNetworks) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.Inspect, error) {
	return n.net.CreateNetwork(ctx, r)
}

func (n *localNetworks) RemoveNetwork(ctx context.Context, ref string) error {
	_, err := n.net.RemoveNetwork(ctx, ref)
	return err
}

func (n *localNetworks) PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error) {
	for k := range filters {
		if k != "label" {
			return nil, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf("invalid filter '%s'", k))
		}
	}

	out := &network.PruneReport{}
	for _, i := range n.net.LocalNetworks() {
		if n.RemoveNetwork(ctx, i.ID) == nil {
			out.NetworksDeleted = append(out.NetworksDeleted, i.Name)
		}
	}

	return out, nil
}

func (n *localNetworks) Connect(_ context.Context, ref, _ string, _ *network.EndpointSettings) error {
	_, err := n.net.FindNetwork(ref)
	return err
}

func (n *localNetworks) Disconnect(_ context.Context, ref, _ string, _ bool) error {
	_, err := n.net.FindNetwork(ref)
	return err
}

func (n *Networks) Networks(_ context.Context, filters map[string][]string) ([]network.Inspect, error) {
	f, err := local.NewFilter(filters)
	if err != nil {
		return nil, err
	}

	var out []network.Inspect
	for _, i := range n.net.LocalNetworks() {
		if f.Match(&i) {
			out = append(out, i)
		}
	}

	return out, nil
}

func (n *Networks) Network(_ context.Context, ref, _ string, _ bool) (*network.Inspect, error) {
	return n.net.FindNetwork(ref)
}

func (n *Networks) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error) {
	i, err := n.net.CreateNetwork(ctx, r)
	if err != nil {
		return nil, err
	}
	return &network.CreateResponse{ID: i.ID}, nil
}

func (n *Networks) Connect(ctx context.Context, ref, container string, s *network.EndpointSettings) error {
	n.Calls = append(n.Calls, fmt.Sprintf("connect %s %s", ref, container))
	n.Last = s
	return n.localNetworks.Connect(ctx, ref, container, s)
}

func (n *Networks) Disconnect(ctx context.Context, ref, container string, force bool) error {
	n.Calls = append(n.Calls, fmt.Sprintf("disconnect %s %s %t", ref, container, force))
	return n.localNetworks.Disconnect(ctx, ref, container, force)
}

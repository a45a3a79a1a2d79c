package dryrun

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/network/local"
)

// networkBackend combines the copy's swarm networks with a read-only view of the host's networks.
type networkBackend struct {
	control *control.Control
	host    func() []network.Inspect
	outside *journal
}

var _ httpapi.Networks = networkBackend{}

func (b networkBackend) listAll(ctx context.Context) ([]network.Inspect, error) {
	all, err := b.control.Networks(ctx)
	for _, nw := range b.host() {
		if nw.Scope != "swarm" && visible.To(ctx).IsWhole() {
			all = append(all, nw)
		}
	}
	return all, err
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

func (b networkBackend) Network(ctx context.Context, ref, scope string, _ bool) (*network.Inspect, error) {
	all, err := b.listAll(ctx)
	if err != nil {
		return nil, err
	}
	return local.Pick(all, ref, scope)
}

func (b networkBackend) CreateNetwork(ctx context.Context, r network.CreateRequest) (*network.CreateResponse, error) {
	if r.Driver != "overlay" && r.Scope != "swarm" && !r.Ingress {
		return nil, errHostNetwork()
	}
	if err := local.CheckSwarmName(b.host(), r.Name); err != nil {
		return nil, err
	}

	id, err := b.control.CreateNetwork(ctx, r)
	if err != nil {
		return nil, err
	}
	return &network.CreateResponse{ID: id}, nil
}

func (b networkBackend) RemoveNetwork(ctx context.Context, ref string) error {
	nw, err := b.Network(ctx, ref, "", false)
	if err != nil {
		return err
	}
	if nw.Scope != "swarm" {
		return errHostNetwork()
	}
	return b.control.RemoveNetwork(ctx, nw.ID, true)
}

func (b networkBackend) PruneNetworks(ctx context.Context, filters map[string][]string) (*network.PruneReport, error) {
	all, err := b.listAll(ctx)
	if err != nil {
		return nil, err
	}

	unused, err := ledger.PrunableNetworks(all, filters)
	if err != nil {
		return nil, err
	}

	report := &network.PruneReport{}
	for _, nw := range unused {
		if nw.Scope != "swarm" {
			b.outside.add(shoalapi.DryRunChange{Kind: "local network", Action: "remove", Name: nw.Name})
		} else if b.control.RemoveNetwork(ctx, nw.ID, true) != nil {
			continue // it is in use
		}
		report.NetworksDeleted = append(report.NetworksDeleted, nw.Name)
	}

	return report, ctx.Err()
}

func (networkBackend) Connect(context.Context, string, string, *network.EndpointSettings) error {
	return errHostNetwork()
}

func (networkBackend) Disconnect(context.Context, string, string, bool) error {
	return errHostNetwork()
}

func errHostNetwork() error {
	return errdefs.ErrNotImplemented.WithMessage(
		"changes to a host's own networks cannot be previewed: a dry run covers only the swarm")
}

package fake

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	apinetwork "github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/local"
)

// registry returns the network registry, creating it on first use. The caller must hold n.mu.
func (n *Network) registry() *local.Registry {
	if n.networks == nil {
		n.networks = local.NewRegistry("fake", "shoal-gw", time.Now(), subnet)
	}
	return n.networks
}

// syncOverlays registers the listed overlay networks and removes unused others. The caller must hold n.mu.
func (n *Network) syncOverlays(list []*network.Overlay) {
	wanted := map[string]bool{}
	for _, o := range list {
		wanted[o.ID] = true
		n.registry().PutOverlay(local.FromOverlay(o))
	}

	for _, nw := range n.registry().All() {
		if nw.IsOverlay() && !wanted[nw.ID] {
			n.registry().RemoveOverlay(nw.ID)
		}
	}
}

func (n *Network) newID() string {
	n.lastID++
	return fmt.Sprintf("%05x%059x", n.lastID, n.lastID)
}

// CreateNetwork implements engine.LocalNetworks.
func (n *Network) CreateNetwork(ctx context.Context, r apinetwork.CreateRequest) (*apinetwork.Inspect, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.injectedErr(ctx); err != nil {
		return nil, err
	}

	created, err := n.registry().Create(n.newID(), r, local.UsedSubnets{}, time.Now())
	if err != nil {
		return nil, err
	}

	out := n.registry().Inspect(created.ID)
	return &out, nil
}

// RemoveNetwork implements engine.LocalNetworks.
func (n *Network) RemoveNetwork(ctx context.Context, ref string) (*apinetwork.Inspect, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	if err := n.injectedErr(ctx); err != nil {
		return nil, err
	}

	gone, err := n.registry().Remove(ref)
	if err != nil {
		return nil, err
	}

	return &apinetwork.Inspect{Network: gone.Network}, nil
}

// LocalNetworks implements engine.LocalNetworks.
func (n *Network) LocalNetworks() []apinetwork.Inspect {
	n.mu.Lock()
	defer n.mu.Unlock()

	var out []apinetwork.Inspect
	for _, nw := range n.registry().All() {
		out = append(out, n.registry().Inspect(nw.ID))
	}
	return out
}

// FindNetwork implements engine.LocalNetworks.
func (n *Network) FindNetwork(ref string) (*apinetwork.Inspect, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	nw, err := n.registry().Find(ref)
	if err != nil {
		return nil, err
	}
	out := n.registry().Inspect(nw.ID)
	return &out, nil
}

// assignEndpoints returns the requested endpoints, reusing old ones where it can. On failure it returns old. The
// caller must hold n.mu.
func (n *Network) assignEndpoints(id string, want engine.Attachment, old []engine.Endpoint) ([]engine.Endpoint, error) {
	list := want.Networks
	if list == nil {
		list = []engine.EndpointRequest{{Network: local.Bridge}}
	}

	var endpoints, allocated []engine.Endpoint
	for _, r := range list {
		nw, err := n.registry().Find(r.Network)
		i := slices.IndexFunc(old, func(e engine.Endpoint) bool { return err == nil && e.NetworkID == nw.ID })
		var e engine.Endpoint
		switch {
		case err != nil:
		case slices.ContainsFunc(endpoints, func(e engine.Endpoint) bool { return e.NetworkID == nw.ID }):
			err = errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"endpoint with name %s already exists in network %s", want.Name, nw.Name))
		case i >= 0 &&
			(!r.Addr.IsValid() || r.Addr == old[i].Addr) &&
			(!r.Addr6.IsValid() || r.Addr6 == old[i].Addr6) &&
			(r.MAC == "" || r.MAC == old[i].MAC):
			e = old[i]
		default:
			e, err = n.allocateEndpoint(id, want.Name, nw, r)
			if err == nil {
				allocated = append(allocated, e)
			}
		}
		if err != nil {
			for _, e := range allocated {
				n.networks.Leave(e.NetworkID, e.ID)
			}

			return old, err
		}

		e.Names, e.Priority = r.Names, r.Priority
		endpoints = append(endpoints, e)
	}

	for _, e := range old {
		if !slices.ContainsFunc(endpoints, func(o engine.Endpoint) bool { return o.ID == e.ID }) {
			n.networks.Leave(e.NetworkID, e.ID)
		}
	}

	for i := range endpoints {
		for k := 0; endpoints[i].Interface == ""; k++ {
			name := fmt.Sprintf("eth%d", k)
			if !slices.ContainsFunc(endpoints, func(e engine.Endpoint) bool { return e.Interface == name }) {
				endpoints[i].Interface = name
			}
		}
	}

	return endpoints, nil
}

func (n *Network) allocateEndpoint(
	id, name string,
	nw local.Network,
	r engine.EndpointRequest,
) (engine.Endpoint, error) {
	p := local.Endpoint{
		ID:        n.newID(),
		Container: id,
		Name:      name,
		Addr:      r.Addr,
		Addr6:     r.Addr6,
	}
	if r.MAC != "" {
		mac, err := net.ParseMAC(r.MAC)
		if err != nil {
			return engine.Endpoint{}, errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
				"invalid MAC address: %s", r.MAC))
		}

		p.MAC = apinetwork.HardwareAddr(mac)
	}

	p, err := n.networks.Join(nw.ID, p, func(a netip.Addr) apinetwork.HardwareAddr {
		return apinetwork.HardwareAddr(network.MAC(a))
	})
	if err != nil {
		return engine.Endpoint{}, err
	}

	e := engine.Endpoint{
		ID:        p.ID,
		NetworkID: nw.ID,
		Network:   nw.Name,
		Driver:    nw.Driver,
		MAC:       p.MAC.String(),
		Internal:  nw.Internal,
		Addr:      p.Addr,
		Bits:      max(0, nw.WithPrefixLen(p.Addr).Bits()),
		Addr6:     p.Addr6,
		Bits6:     max(0, nw.WithPrefixLen(p.Addr6).Bits()),
	}
	if !nw.Internal && !nw.IsOverlay() {
		e.Gateway, e.Gateway6 = nw.Gateway(network.IPv4), nw.Gateway(network.IPv6)
	}

	return e, nil
}

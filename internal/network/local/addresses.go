package local

import (
	"fmt"
	"net/netip"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// Join gives a container a place on a network, with an address of each family that the network has: the one that it asks
// for, or with none the first free one after that which was given last. A MAC address of nil is made from the first address, except where containers have their parent's.
// The ID is the caller's; one that is there already is a Conflict.
func (b *Book) Join(networkID string, p Endpoint, mac func(netip.Addr) network.HardwareAddr) (Endpoint, error) {
	e := b.nets[networkID]
	if e == nil {
		return p, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", networkID))
	}
	if e.ConfigOnly {
		return p, forbidden("network %s holds the configuration of other networks and no containers: make one with --config-from %[1]s", e.Name)
	}
	if len(e.pools) == 0 {
		return p, invalid("the network %s has no addresses", e.Name)
	}
	if _, there := e.endpoints[p.ID]; there {
		return p, conflict("endpoint %s is on the network %s already", p.ID, e.Name)
	}

	shared := e.Driver == "ipvlan"
	if shared && len(p.MAC) > 0 {
		return p, invalid("ipvlan interfaces do not support custom mac address assignment")
	}

	var err error
	if p.Addr, err = e.give(shoalnet.IPv4, p.Addr); err != nil {
		return p, err
	}

	if p.Addr6, err = e.give(shoalnet.IPv6, p.Addr6); err != nil {
		e.back(p.Addr)
		return p, err
	}

	if len(p.MAC) == 0 && !shared {
		p.MAC = mac(p.Addrs()[0])
	}

	e.endpoints[p.ID] = p
	return p, nil
}

// Leave gives a container's place back. One that is not there is no error.
func (b *Book) Leave(networkID, endpointID string) {
	e := b.nets[networkID]
	if e == nil {
		return
	}

	if p, there := e.endpoints[endpointID]; there {
		delete(e.endpoints, endpointID)
		for _, a := range p.Addrs() {
			e.back(a)
		}
	}
}

// Rename notes the new name of a container, for messages.
func (b *Book) Rename(networkID, endpointID, name string) {
	if e := b.nets[networkID]; e != nil {
		if p, there := e.endpoints[endpointID]; there {
			p.Name = name
			e.endpoints[endpointID] = p
		}
	}
}

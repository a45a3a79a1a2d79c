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
func (reg *Registry) Join(networkID string, ep Endpoint, mac func(netip.Addr) network.HardwareAddr) (Endpoint, error) {
	e := reg.nets[networkID]
	if e == nil {
		return ep, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", networkID))
	}
	if e.ConfigOnly {
		return ep, forbidden("network %s holds the configuration of other networks and no containers: make one with --config-from %[1]s", e.Name)
	}
	if len(e.pools) == 0 {
		return ep, invalid("the network %s has no addresses", e.Name)
	}
	if _, ok := e.endpoints[ep.ID]; ok {
		return ep, conflict("endpoint %s is on the network %s already", ep.ID, e.Name)
	}

	sharesMAC := e.Driver == "ipvlan"
	if sharesMAC && len(ep.MAC) > 0 {
		return ep, invalid("ipvlan interfaces do not support custom mac address assignment")
	}

	var err error
	if ep.Addr, err = e.allocate(shoalnet.IPv4, ep.Addr); err != nil {
		return ep, err
	}

	if ep.Addr6, err = e.allocate(shoalnet.IPv6, ep.Addr6); err != nil {
		e.release(ep.Addr)
		return ep, err
	}

	if len(ep.MAC) == 0 && !sharesMAC {
		ep.MAC = mac(ep.Addrs()[0])
	}

	e.endpoints[ep.ID] = ep
	return ep, nil
}

// Leave gives a container's place back. One that is not there is no error.
func (reg *Registry) Leave(networkID, endpointID string) {
	e := reg.nets[networkID]
	if e == nil {
		return
	}

	if ep, ok := e.endpoints[endpointID]; ok {
		delete(e.endpoints, endpointID)
		for _, a := range ep.Addrs() {
			e.release(a)
		}
	}
}

// Rename notes the new name of a container, for messages.
func (reg *Registry) Rename(networkID, endpointID, name string) {
	if e := reg.nets[networkID]; e != nil {
		if ep, ok := e.endpoints[endpointID]; ok {
			ep.Name = name
			e.endpoints[endpointID] = ep
		}
	}
}

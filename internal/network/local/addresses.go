package local

import (
	"cmp"
	"fmt"
	"net/netip"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// Join adds an endpoint to a network and returns it with an address in each of the network's families: the requested
// one, or else the lowest free one. An empty MAC address is derived from the first address by mac, except on
// ipvlan, where containers share the parent's. The caller chooses the ID; a duplicate is a Conflict.
func (reg *Registry) Join(networkID string, ep Endpoint, mac func(netip.Addr) network.HardwareAddr) (Endpoint, error) {
	e := reg.nets[networkID]
	if e == nil {
		return ep, errdefs.ErrNotFound.WithMessage(fmt.Sprintf("network %s not found", networkID))
	}
	if e.ConfigOnly {
		return ep, forbidden(
			"network %s is config-only and cannot have containers: create a network with --config-from %[1]s",
			e.Name)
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

	macWith := func(a netip.Addr) network.HardwareAddr {
		if len(ep.MAC) > 0 || sharesMAC {
			return ep.MAC
		}
		return mac(cmp.Or(ep.Addr, a))
	}

	var err error
	ep.Addr, err = e.allocate(shoalnet.IPv4, ep.Addr, macWith)
	if err != nil {
		return ep, err
	}

	ep.Addr6, err = e.allocate(shoalnet.IPv6, ep.Addr6, macWith)
	if err != nil {
		e.release(ep.Addr, nil)
		return ep, err
	}

	ep.MAC = macWith(ep.Addrs()[0])
	e.endpoints[ep.ID] = ep
	return ep, nil
}

// Leave removes an endpoint, if it exists, and releases its addresses.
func (reg *Registry) Leave(networkID, endpointID string) {
	e := reg.nets[networkID]
	if e == nil {
		return
	}

	if ep, ok := e.endpoints[endpointID]; ok {
		delete(e.endpoints, endpointID)
		for _, a := range ep.Addrs() {
			e.release(a, ep.MAC)
		}
	}
}

// Rename updates the container name of an endpoint.
func (reg *Registry) Rename(networkID, endpointID, name string) {
	if e := reg.nets[networkID]; e != nil {
		if ep, ok := e.endpoints[endpointID]; ok {
			ep.Name = name
			e.endpoints[endpointID] = ep
		}
	}
}

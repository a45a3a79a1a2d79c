package local

import (
	"strconv"

	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// FromOverlay is a network of the swarm as a record of this host.
func FromOverlay(o *shoalnet.Overlay) Network {
	n := Network{network.Network{
		Name:       o.Name,
		ID:         o.ID,
		Scope:      "swarm",
		Driver:     "overlay",
		EnableIPv4: true,
		Internal:   o.Internal,
		IPAM:       network.IPAM{Driver: "default"},
		Options:    map[string]string{},
		Labels:     map[string]string{},
	}}
	for _, s := range o.Subnets {
		n.IPAM.Config = append(n.IPAM.Config, network.IPAMConfig{Subnet: s.Prefix, Gateway: s.Gateway})
	}

	n.EnableIPv6 = n.HasFamily(shoalnet.IPv6)
	if o.MTU != 0 {
		n.Options[optionMTU] = strconv.Itoa(o.MTU)
	}

	return n
}

// IsOverlay says whether the network is one of the swarm's: it has no bridge on the host, and the swarm gives its
// addresses.
func (n *Network) IsOverlay() bool { return n.Driver == "overlay" }

// PutOverlay takes in a network of the swarm, or replaces it; containers stay on it. Unlike the host's own networks, it
// may have a name that another one has: it goes by its ID.
func (reg *Registry) PutOverlay(n Network) {
	if e := reg.nets[n.ID]; e != nil {
		e.Network = n
		return
	}
	reg.insert(n)
}

// RemoveOverlay takes a network of the swarm out, unless containers are on it.
func (reg *Registry) RemoveOverlay(id string) bool {
	if e := reg.nets[id]; e != nil && (!e.IsOverlay() || len(e.endpoints) > 0) {
		return false
	}
	delete(reg.nets, id)
	return true
}

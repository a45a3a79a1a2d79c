package local

import (
	"strconv"

	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// Overlay is a network of the swarm as a record of this host.
func Overlay(o *shoalnet.Overlay) Network {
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

	n.EnableIPv6 = n.Has(shoalnet.IPv6)
	if o.MTU != 0 {
		n.Options[optionMTU] = strconv.Itoa(o.MTU)
	}

	return n
}

// OfSwarm says whether the network is one of the swarm's: it has no bridge on the host, and the swarm gives its
// addresses.
func (n *Network) OfSwarm() bool { return n.Driver == "overlay" }

// PutOverlay takes in a network of the swarm, or replaces it; containers stay on it. Unlike the host's own networks, it
// may have a name that another one has: it goes by its ID.
func (b *Book) PutOverlay(n Network) {
	if e := b.nets[n.ID]; e != nil {
		e.Network = n
		return
	}
	b.insert(n)
}

// DropOverlay takes a network of the swarm out, unless containers are on it.
func (b *Book) DropOverlay(id string) bool {
	if e := b.nets[id]; e != nil && (!e.OfSwarm() || len(e.endpoints) > 0) {
		return false
	}
	delete(b.nets, id)
	return true
}

package local

import (
	"strconv"

	"github.com/moby/moby/api/types/network"

	shoalnet "shoal.dev/shoal/internal/network"
)

// FromOverlay converts an overlay network to a registry record.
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

// IsOverlay reports whether n is an overlay network. It has no bridge on the host, and managers allocate its
// addresses.
func (n *Network) IsOverlay() bool { return n.Driver == "overlay" }

// PutOverlay adds or replaces an overlay network, keeping its endpoints. Unlike a local network, it may share its
// name with another network.
func (reg *Registry) PutOverlay(n Network) {
	if e := reg.nets[n.ID]; e != nil {
		e.Network = n
		return
	}
	reg.insert(n)
}

// RemoveOverlay removes an overlay network unless containers are attached. It reports whether the network is gone.
func (reg *Registry) RemoveOverlay(id string) bool {
	if e := reg.nets[id]; e != nil && (!e.IsOverlay() || len(e.endpoints) > 0) {
		return false
	}
	delete(reg.nets, id)
	return true
}

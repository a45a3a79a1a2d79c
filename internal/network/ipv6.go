package network

import (
	"encoding/binary"
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
)

// IPv6 returns the IPv6 side of the routing mesh, or nil if it has none. It omits nodes without IPv6 and maps task
// addresses with [MapToSubnet]. Node addresses are unchanged.
func (i *Ingress) IPv6() *Ingress {
	if i == nil || !i.Subnet6.IsValid() {
		return nil
	}

	out := &Ingress{
		Subnet:    i.Subnet6,
		VNI:       i.VNI,
		Port:      i.Port,
		Encrypted: i.Encrypted,
		HostAddrs: i.HostAddrs,
	}

	hasIPv6 := make(map[string]bool, len(i.Nodes))
	for _, n := range i.Nodes {
		if n.HasIPv6 {
			hasIPv6[n.ID] = true
			out.Nodes = append(out.Nodes, n)
		}
	}

	mapped := make(map[netip.Addr]netip.Addr, len(i.Endpoints))
	for _, e := range i.Endpoints {
		if hasIPv6[e.NodeID] {
			a := MapToSubnet(e.Addr, i.Subnet, i.Subnet6)
			mapped[e.Addr] = a
			out.Endpoints = append(out.Endpoints, Endpoint{Addr: a, NodeID: e.NodeID, Lost: e.Lost})
		}
	}

	for _, p := range i.Ports {
		var backends []Backend
		for _, b := range p.Backends {
			if a, ok := mapped[b.Addr]; ok {
				backends = append(backends, Backend{a, b.Port})
			}
		}

		p.Backends = backends
		out.Ports = append(out.Ports, p)
	}

	return out
}

// MapToSubnet maps a to the address at the same offset in another subnet, using at most the low 32 bits. This gives
// each task an IPv6 mesh address without a separate allocation.
func MapToSubnet(a netip.Addr, from, to netip.Prefix) netip.Addr {
	out := to.Masked().Addr().As16()
	in := a.As16()
	hostMask := ^uint32(0)
	if from.Addr().Is4() {
		hostMask >>= from.Bits()
	} else {
		hostMask >>= to.Bits()
	}

	binary.BigEndian.PutUint32(out[12:], binary.BigEndian.Uint32(out[12:])|binary.BigEndian.Uint32(in[12:])&hostMask)
	if to.Addr().Is4() {
		return netip.AddrFrom16(out).Unmap()
	}

	return netip.AddrFrom16(out)
}

// subnet6 returns n's IPv6 subnet, or zero.
func subnet6(n *cluster.Network) netip.Prefix {
	for _, c := range n.Subnets() {
		if c.Subnet.Addr().Is6() {
			return c.Subnet
		}
	}
	return netip.Prefix{}
}

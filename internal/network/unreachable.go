package network

import (
	"net/netip"
	"slices"
)

// WithoutNodes returns a copy of d in which tasks on the given nodes are neither backends nor in DNS. Their addresses
// and routes remain, so that traffic resumes as soon as the nodes are back. gone is keyed by node ID.
func (d Desired) WithoutNodes(gone map[string]bool) Desired {
	if len(gone) == 0 {
		return d
	}

	if d.Ingress != nil {
		in := *d.Ingress
		lost := endpointsOn(d.Ingress.Endpoints, gone)
		in.Ports = slices.Clone(in.Ports)
		for i, p := range in.Ports {
			in.Ports[i].Backends = slices.DeleteFunc(slices.Clone(p.Backends), func(b Backend) bool {
				return lost[b.Addr]
			})
		}

		d.Ingress = &in
		d.Edge = d.Edge.WithoutBackends(lost)
	}

	d.Overlays = slices.Clone(d.Overlays)
	for i, old := range d.Overlays {
		lost := endpointsOn(old.Endpoints, gone)
		if len(lost) == 0 {
			continue
		}

		remain := func(addrs []netip.Addr) []netip.Addr {
			return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return lost[a] })
		}
		o := *old
		o.VIPs, o.Names = slices.Clone(o.VIPs), slices.Clone(o.Names)
		for j := range o.VIPs {
			o.VIPs[j].Backends = remain(o.VIPs[j].Backends)
		}

		for j := range o.Names {
			o.Names[j].Addrs = remain(o.Names[j].Addrs)
		}

		d.Overlays[i] = &o
	}

	return d
}

func endpointsOn(all []Endpoint, nodes map[string]bool) map[netip.Addr]bool {
	out := map[netip.Addr]bool{}
	for _, e := range all {
		if nodes[e.NodeID] {
			out[e.Addr] = true
			if e.Addr6.IsValid() {
				out[e.Addr6] = true
			}
		}
	}
	return out
}

// ProbeTargets returns an address for probing each other node, by node ID: the TCP port of one of its mesh backends.
// Nodes without such a backend are missing.
func (d Desired) ProbeTargets() map[string]netip.AddrPort {
	out := map[string]netip.AddrPort{}
	if d.Ingress == nil {
		return out
	}

	nodeOf := map[netip.Addr]string{}
	for _, e := range d.Ingress.Endpoints {
		if e.NodeID != d.Self {
			nodeOf[e.Addr] = e.NodeID
		}
	}

	for _, b := range d.Edge.Targets() {
		if node := nodeOf[b.Addr()]; node != "" {
			out[node] = b
		}
	}

	for _, p := range d.Ingress.Ports {
		for _, b := range p.Backends {
			if node := nodeOf[b.Addr]; node != "" && p.Protocol == "tcp" {
				out[node] = netip.AddrPortFrom(b.Addr, b.Port)
			}
		}
	}

	return out
}

package balance

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
)

// hwAddr is a comparable MAC address.
type hwAddr [6]byte

func (a hwAddr) encode() []byte { return a[:] }

// portKey identifies a published port.
type portKey struct {
	protocol string
	port     uint16
}

func (p portKey) encode() []byte {
	return rule.Values([]byte{protocols[p.protocol]}, rule.Port(p.port))
}

// elements holds the contents of the sets and maps that are updated incrementally.
type elements struct {
	peers    map[uint32]hwAddr // reply mark to the node's MAC address
	byFamily map[network.Family]familyElements
}

// familyElements holds the elements of one family's table. Most fields are named after their set.
type familyElements struct {
	zones  map[hwAddr]uint16 // a node's MAC address to its conntrack zone
	marks  map[uint16]uint32 // conntrack zone to reply mark
	nodes  map[netip.Addr]struct{}
	ports  map[portKey]string // published ports with backends or a gap, to their chain's name
	chains map[string]*portChain
	// closed holds the published ports without backends. It omits ports that are published on specific addresses,
	// since a host process may use them on the others.
	closed  map[portKey]struct{}
	waiting map[portKey]gap.Gap
	// masked holds the tasks whose clients are masqueraded.
	masked map[netip.Addr]struct{}
	// published and bound map host ports to containers, on all host addresses and on a single one.
	published map[portKey]netip.AddrPort
	bound     map[boundKey]netip.AddrPort
	direct    map[boundKey]struct{} // at containers' own addresses
	vnis      map[vni]struct{}
	senders   map[Tunnel]struct{}
}

// vni is a VXLAN network identifier.
type vni uint32

// encode returns the three bytes of the VXLAN header.
func (v vni) encode() []byte { return binary.BigEndian.AppendUint32(nil, uint32(v))[1:] }

// boundKey identifies a port at one address.
type boundKey struct {
	ip netip.Addr
	portKey
}

func (k boundKey) encode() []byte { return rule.Values(k.ip.AsSlice(), k.portKey.encode()) }

// protocols maps the protocols that have ports to their IP protocol numbers.
var protocols = map[string]byte{"tcp": 6, "udp": 17, "sctp": 132}

// elementsOf computes the set elements for s. It skips protocols without ports.
func elementsOf(s State) elements {
	e := elements{peers: map[uint32]hwAddr{}, byFamily: map[network.Family]familyElements{}}
	for _, f := range network.Families {
		e.byFamily[f] = familyElements{
			zones:     map[hwAddr]uint16{},
			marks:     map[uint16]uint32{},
			nodes:     map[netip.Addr]struct{}{},
			ports:     map[portKey]string{},
			chains:    map[string]*portChain{},
			closed:    map[portKey]struct{}{},
			waiting:   map[portKey]gap.Gap{},
			masked:    map[netip.Addr]struct{}{},
			published: map[portKey]netip.AddrPort{},
			bound:     map[boundKey]netip.AddrPort{},
			direct:    map[boundKey]struct{}{},
			vnis:      map[vni]struct{}{},
			senders:   map[Tunnel]struct{}{},
		}
		if m := s.mesh(f); m != nil {
			e.byFamily[f].addMesh(f, m)
		}
	}

	if s.Mesh != nil {
		for _, n := range s.Mesh.Nodes {
			e.peers[markOf(n)] = hwAddr(network.MAC(n.Addr))
		}
	}

	for _, t := range s.Tunnels {
		elems := e.byFamily[network.FamilyOf(t.From)]
		elems.vnis[vni(t.VNI)], elems.senders[t] = struct{}{}, struct{}{}
	}

	for _, p := range s.Published {
		k := portKey{p.Protocol, p.Port}
		elems := e.byFamily[network.FamilyOf(p.To.Addr())]
		switch {
		case protocols[p.Protocol] == 0:
		case p.IP.IsUnspecified():
			elems.published[k] = p.To
		default:
			elems.bound[boundKey{p.IP, k}] = p.To
		}
	}

	for _, d := range s.Direct {
		if protocols[d.Protocol] != 0 {
			key := boundKey{d.Addr.Addr(), portKey{d.Protocol, d.Addr.Port()}}
			e.byFamily[network.FamilyOf(key.ip)].direct[key] = struct{}{}
		}
	}

	return e
}

func markOf(n network.Node) uint32 { return MarkBase | uint32(n.Index) }

// addMesh adds the elements of family f's routing mesh.
func (e familyElements) addMesh(f network.Family, m *network.Ingress) {
	for _, n := range m.Nodes {
		e.zones[hwAddr(network.MAC(n.Addr))] = n.Index
		e.marks[n.Index] = markOf(n)
		if network.FamilyOf(n.Underlay) == f && !n.IsBehindNAT() { // a router has other clients too
			e.nodes[n.Underlay] = struct{}{}
		}
	}

	for _, a := range m.HostAddrs {
		if network.FamilyOf(a) == f {
			e.nodes[a] = struct{}{}
		}
	}

	for _, p := range m.Ports {
		if len(p.Backends) == 0 && !p.Publishing.IsRestricted() && protocols[p.Protocol] != 0 {
			e.closed[portKey{p.Protocol, p.Published}] = struct{}{}
		}
		if p.Gap.IsOpen() {
			e.waiting[portKey{p.Protocol, p.Published}] = p.Gap
		}
	}

	for _, c := range groupPorts(m.Ports) {
		name := c.name()
		e.chains[name] = c
		for _, p := range c.ports {
			e.ports[portKey{c.Protocol, p.published}] = name
		}

		if c.Publishing != nil && c.Publishing.Masquerade {
			for _, b := range c.Backends {
				e.masked[b.Addr] = struct{}{}
			}
		}
	}
}

// sameRules reports whether a and b differ at most in set elements.
func sameRules(a, b State) bool {
	for _, f := range network.Families {
		m, n := a.mesh(f), b.mesh(f)
		if (m == nil) != (n == nil) || m != nil && (m.Subnet != n.Subnet || a.MTU != b.MTU || a.Self != b.Self) {
			return false
		}
	}

	return a.Bridge == b.Bridge && a.Tunnel == b.Tunnel && a.TunnelPort == b.TunnelPort &&
		slices.Equal(a.Bridges, b.Bridges) && len(a.families()) == len(b.families()) &&
		slices.Equal(a.HealthCheckers, b.HealthCheckers)
}

// sameElements reports whether a and b, which must have the same rules, also have the same elements.
func sameElements(a, b State) bool {
	if !slices.Equal(a.Published, b.Published) ||
		!slices.Equal(a.Direct, b.Direct) ||
		!slices.Equal(a.PortLists, b.PortLists) ||
		!slices.Equal(a.Egress, b.Egress) ||
		!slices.Equal(a.Tasks, b.Tasks) ||
		!slices.Equal(a.OverlaySubnets, b.OverlaySubnets) ||
		!slices.Equal(a.Tunnels, b.Tunnels) {
		return false
	}

	for _, f := range network.Families {
		m, n := a.mesh(f), b.mesh(f)
		if m == nil {
			continue
		}

		sameNodes := slices.Equal(m.Nodes, n.Nodes) && slices.Equal(m.HostAddrs, n.HostAddrs)
		if !sameNodes || !slices.EqualFunc(m.Ports, n.Ports, network.Port.Equal) {
			return false
		}
	}

	return true
}

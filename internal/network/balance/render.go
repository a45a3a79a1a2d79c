package balance

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/network"
)

// tableName is the name of all our tables.
const tableName = "shoal"

// renderDelete returns nft commands that delete our tables, whether or not they exist. It skips the ip6 table unless
// ipv6 is set, because the kernel may not support that family.
func renderDelete(ipv6 bool) string {
	text := ""
	for _, f := range []string{ip4.ip, "netdev", ip6.ip} {
		if f != ip6.ip || ipv6 {
			text += fmt.Sprintf("table %[1]s %[2]s\ndelete table %[1]s %[2]s\n", f, tableName)
		}
	}
	return text
}

//go:embed base.nft
var baseText string

//go:embed mesh.nft
var meshText string

//go:embed peers.nft
var peersText string

// vxlanPort is the UDP port of VXLAN (RFC 7348), for a ruleset that has no tunnels.
const vxlanPort = 4789

// hwAddr is a comparable MAC address.
type hwAddr [6]byte

func (a hwAddr) String() string { return net.HardwareAddr(a[:]).String() }

// portKey identifies a published port. It prints as an nft set element.
type portKey struct {
	protocol string
	port     uint16
}

func (p portKey) String() string { return fmt.Sprintf("%s . %d", p.protocol, p.port) }

// elements holds the contents of the sets and maps that are updated incrementally.
type elements struct {
	peers    map[uint32]hwAddr // reply mark to the node's MAC address
	byFamily map[network.Family]familyElements
}

// familyElements holds the elements of one family's table. Most fields are named after their set in base.nft or
// mesh.nft.
type familyElements struct {
	zones  map[hwAddr]uint16 // a node's MAC address to its conntrack zone
	marks  map[uint16]uint32 // conntrack zone to reply mark
	nodes  map[netip.Addr]struct{}
	ports  map[portKey]string // published ports with backends, to their chain's name
	chains map[string]*portChain
	// closed holds the published ports without backends. It omits ports that are published on specific addresses,
	// since a host process may use them on the others.
	closed map[portKey]struct{}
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

// String formats the tunnel as an nft set element.
func (t Tunnel) String() string { return fmt.Sprintf("%s . %d", t.From, t.VNI) }

// boundKey identifies a port at one address. It prints as an nft set element.
type boundKey struct {
	ip netip.Addr
	portKey
}

func (k boundKey) String() string { return fmt.Sprintf("%s . %s", k.ip, k.portKey) }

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
		if network.FamilyOf(n.Underlay) == f {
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
		if (m == nil) != (n == nil) || m != nil && (m.Subnet != n.Subnet || a.MTU != b.MTU) {
			return false
		}
	}

	return a.Bridge == b.Bridge && a.Tunnel == b.Tunnel && a.TunnelPort == b.TunnelPort &&
		slices.Equal(a.Bridges, b.Bridges) && len(a.families()) == len(b.families())
}

// sameElements reports whether a and b, which must have the same rules, also have the same elements.
func sameElements(a, b State) bool {
	if !slices.Equal(a.Published, b.Published) ||
		!slices.Equal(a.Direct, b.Direct) ||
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

// render returns an nft script that replaces our tables with the ruleset for s. ipv6 is whether the kernel has IPv6.
func render(s State, ipv6 bool) string {
	var b strings.Builder
	writeDefines(&b, s)
	b.WriteString(renderDelete(ipv6))
	e := elementsOf(s)
	for _, f := range s.families() {
		b.WriteString(f.expand(baseText))
		writeHost(&b, f, s, e.byFamily[f.Family])
		if s.mesh(f.Family) != nil {
			writeMesh(&b, f, s, e.byFamily[f.Family])
		}
	}

	if s.Mesh != nil {
		fmt.Fprintf(&b, "define ANYCAST = %s\n%s", hwAddr(anycast), peersText)
		writeElements(&b, "netdev shoal peers", e.peers, func(a hwAddr) string { return " : " + a.String() })
	}

	return b.String()
}

// writeMesh adds the routing mesh of a family.
func writeMesh(b *strings.Builder, f family, s State, e familyElements) {
	subnet := s.mesh(f.Family).Subnet.Masked().String()
	table := f.ip + " " + tableName
	placeholders := strings.NewReplacer(
		"$MESH", subnet,
		"$MSS", strconv.Itoa(s.MTU-f.tcpOverhead),
		"$NOWHERE", AnycastHop(f.Family).String(),
	)
	b.WriteString(placeholders.Replace(f.expand(meshText)))

	fmt.Fprintf(b, "table %s {\n", table)
	bridgeHasFamily := slices.ContainsFunc(s.Bridges, func(br Bridge) bool {
		return br.Name == s.Bridge && br.hasFamily(f.Family)
	})
	if f.Family == network.IPv6 && !bridgeHasFamily {
		// The bridge has no IPv6, so tasks have it only for replies. Reject the connections that they open.
		fmt.Fprintf(b, "chain mesh-forward {\n%s saddr %s ct state new reject with icmpv6 no-route\n}\n", f.ip, subnet)
	}

	for _, name := range slices.Sorted(maps.Keys(e.chains)) {
		fmt.Fprintf(b, "chain %s {\n%s\n}\n", name, f.renderPortChain(e.chains[name]))
	}

	b.WriteString("}\n")

	none := func(struct{}) string { return "" }
	writeElements(b, table+" zones", e.zones, func(z uint16) string { return fmt.Sprintf(" : %d", z) })
	writeElements(b, table+" marks", e.marks, func(m uint32) string { return fmt.Sprintf(" : %#x", m) })
	writeElements(b, table+" nodes", e.nodes, none)
	writeElements(b, table+" closed", e.closed, none)
	writeElements(b, table+" masked", e.masked, none)
	writeElements(b, table+" ports", e.ports, func(chain string) string { return " : goto " + chain })
}

// writeDefines defines the nft variables that the templates use.
func writeDefines(b *strings.Builder, s State) {
	fmt.Fprintf(b, "define BRIDGE = %q\ndefine TUNNEL = %q\ndefine VXLAN = %d\n",
		s.Bridge, s.Tunnel, cmp.Or(s.TunnelPort, vxlanPort))
}

// writeHost fills the sets that base.nft declares.
func writeHost(b *strings.Builder, f family, s State, e familyElements) {
	writeBridges(b, f, s.Bridges)
	to := func(a netip.AddrPort) string { return fmt.Sprintf(" : %s . %d", a.Addr(), a.Port()) }
	writeElements(b, f.ip+" shoal published", e.published, to)
	writeElements(b, f.ip+" shoal bound", e.bound, to)
	none := func(struct{}) string { return "" }
	writeElements(b, f.ip+" shoal direct", e.direct, none)
	writeElements(b, f.ip+" shoal vnis", e.vnis, none)
	writeElements(b, f.ip+" shoal senders", e.senders, none)
}

// writeBridges fills the sets that describe bridges. They change too rarely to be worth updating incrementally.
func writeBridges(b *strings.Builder, f family, bridges []Bridge) {
	all := map[string]map[string]struct{}{}
	add := func(set, element string) {
		if all[set] == nil {
			all[set] = map[string]struct{}{}
		}

		all[set][element] = struct{}{}
	}

	for _, br := range bridges {
		name := fmt.Sprintf("%q", br.Name)
		add("bridges", name)
		if br.ICC {
			add("together", name+" . "+name)
		}

		if br.Internal {
			add("internal", name)
		}

		for _, i := range strings.FieldsFunc(br.Trusted, func(r rune) bool { return r == ':' }) {
			add("trusted", fmt.Sprintf("%q . %s", i, name))
		}

		for _, subnet := range br.Subnets {
			p := subnet.Prefix
			if !p.IsValid() || network.FamilyOf(p.Addr()) != f.Family {
				continue
			}

			add("subnets", p.Masked().String())
			if subnet.Routed {
				add("routed", name)
			}

			if subnet.Unprotected {
				add("open", name)
			}

			switch {
			case subnet.Masquerade && subnet.Source.IsValid():
				add("sources", fmt.Sprintf("%s : %s", p.Masked(), subnet.Source))
			case subnet.Masquerade:
				add("masqueraded", p.Masked().String())
			}
		}
	}

	for _, set := range slices.Sorted(maps.Keys(all)) {
		writeElements(b, f.ip+" shoal "+set, all[set], func(struct{}) string { return "" })
	}
}

// The sets and maps of base.nft that describe bridges and containers' published ports.
var (
	hostSets = []string{
		"bridges", "subnets", "together", "internal", "masqueraded", "routed", "open", "trusted", "direct",
	}
	hostMaps = []string{"published", "bound", "sources"}
)

// newSets declares the sets that an older daemon's ruleset may lack. No rule uses them until the next full rewrite.
const newSets = `table $IP shoal {
	map sources { type $ADDR : $ADDR; flags interval; }
	set direct { type $ADDR . inet_proto . inet_service; }
	set routed { type ifname; }
	set trusted { type ifname . ifname; }
	set open { type ifname; }
}
`

// renderHostUpdate returns an nft script that replaces the bridges and published ports but keeps the routing mesh.
// ipv6 is whether the ip6 table exists; if not, it is created when needed.
func renderHostUpdate(s State, ipv6 bool) string {
	var b strings.Builder
	writeDefines(&b, s)
	s.Tunnels = nil // keep the existing ones
	e := elementsOf(s)

	for _, f := range []family{ip4, ip6} {
		switch {
		case f.Family == network.IPv4 || ipv6:
			b.WriteString(f.expand(newSets))
			for _, set := range hostSets {
				fmt.Fprintf(&b, "flush set %s %s %s\n", f.ip, tableName, set)
			}

			for _, name := range hostMaps {
				fmt.Fprintf(&b, "flush map %s %s %s\n", f.ip, tableName, name)
			}
		case len(s.families()) == 1:
			continue
		default:
			fmt.Fprintf(&b, "table %[1]s %[2]s\ndelete table %[1]s %[2]s\n%[3]s", f.ip, tableName, f.expand(baseText))
		}

		writeHost(&b, f, s, e.byFamily[f.Family])
	}

	return b.String()
}

// renderPortChain returns the rules that pick a backend, uniformly at random or by a hash of the source.
//
// The final drop catches a packet that is in the chain during an update, when the kernel may already have emptied the
// old map. The client retransmits it. Otherwise it would reach a closed port of the host and be refused.
func (f family) renderPortChain(c *portChain) string {
	var b strings.Builder
	if addrs, restricted := c.listenAddrs(f.Family); restricted {
		if len(addrs) > 0 {
			fmt.Fprintf(&b, "%s daddr != { %s } ", f.ip, strings.Join(addrs, ", "))
		}

		b.WriteString("return\n")
	}

	slots := c.slots()
	fmt.Fprintf(&b, "meta l4proto %s dnat to ", c.Protocol)
	if c.isSticky() {
		fmt.Fprintf(&b, "jhash %s saddr mod %d seed %#x map {", f.ip, len(slots), network.StickySeed)
	} else {
		fmt.Fprintf(&b, "numgen random mod %d map {", len(slots))
	}

	for i, addr := range slots {
		fmt.Fprintf(&b, " %d : %s,", i, addr)
	}

	fmt.Fprintf(&b, " } : %s\ndrop", renderTargetPort(c))
	return b.String()
}

// renderTargetPort returns the expression for the port in the task.
func renderTargetPort(c *portChain) string {
	if len(c.ports) == 1 {
		return strconv.Itoa(int(c.ports[0].target))
	}

	var b strings.Builder
	for _, p := range c.ports {
		fmt.Fprintf(&b, " %d : %d,", p.published, p.target)
	}

	return fmt.Sprintf("%s dport map {%s }", c.Protocol, &b)
}

func writeElements[K comparable, V any](b *strings.Builder, set string, all map[K]V, value func(V) string) {
	if len(all) == 0 {
		return
	}

	lines := make([]string, 0, len(all))
	for k, v := range all {
		lines = append(lines, fmt.Sprint(k)+value(v))
	}

	slices.Sort(lines)
	fmt.Fprintf(b, "add element %s { %s }\n", set, strings.Join(lines, ", "))
}

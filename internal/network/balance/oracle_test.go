package balance

// The oracle is the ruleset in nft's language, as 0.2.0 loads it. A later change of a rule is also written into
// testdata/changes.nft.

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

var (
	//go:embed testdata/base.nft
	baseText string
	//go:embed testdata/mesh.nft
	meshText string
	//go:embed testdata/peers.nft
	peersText string
	//go:embed testdata/changes.nft
	changesText string
	//go:embed testdata/hostchanges.nft
	hostChangesText string
)

func (a hwAddr) String() string   { return net.HardwareAddr(a[:]).String() }
func (p portKey) String() string  { return fmt.Sprintf("%s . %d", p.protocol, p.port) }
func (k boundKey) String() string { return fmt.Sprintf("%s . %s", k.ip, k.portKey) }
func (t Tunnel) String() string   { return fmt.Sprintf("%s . %d", t.From, t.VNI) }

func (f *family) keyword() string {
	if f == ip6 {
		return "ip6"
	}
	return "ip"
}

// expand replaces the family's placeholders in a template.
func (f *family) expand(text string) string {
	if f == ip6 {
		return strings.NewReplacer("$IP", "ip6", "$ADDR", "ipv6_addr", "$LOOPBACK", "::1/128",
			"$HERE", "ip6 daddr != ::1 fib daddr type local",
			"$LINK", "{ ff00::/8, fe80::/10 }").Replace(text)
	}

	return strings.NewReplacer("$IP", "ip", "$ADDR", "ipv4_addr", "$LOOPBACK", "127.0.0.0/8",
		"$HERE", "fib daddr type local",
		"$LINK", "{ 224.0.0.0/4, 255.255.255.255, 169.254.0.0/16 }").Replace(text)
}

// render returns an nft script that loads the ruleset for s.
func render(s State) string {
	var b strings.Builder
	writeDefines(&b, s)
	e := elementsOf(s)
	for _, f := range s.families() {
		b.WriteString(f.expand(baseText))
		writeHost(&b, f, s, e.byFamily[f.IP])
		if s.mesh(f.IP) != nil {
			writeMesh(&b, f, s, e.byFamily[f.IP])
		}
	}

	if s.Mesh != nil {
		fmt.Fprintf(&b, "define ANYCAST = %s\n%s", hwAddr(anycast), peersText)
		writeElements(&b, "netdev shoal peers", e.peers, func(a hwAddr) string { return " : " + a.String() })
	}

	return b.String()
}

// renderChanges returns the script that turns the ruleset of render into today's.
func renderChanges(s State) string {
	var b strings.Builder
	writeDefines(&b, s)
	for _, f := range s.families() {
		b.WriteString(f.expand(hostChangesText))
		if m := s.mesh(f.IP); m != nil {
			placeholders := strings.NewReplacer("$MESH", m.Subnet.String(), "$SELF", s.meshAddr(f.IP, s.Self).String())
			b.WriteString(placeholders.Replace(f.expand(changesText)))
		}
	}

	return b.String()
}

// writeMesh adds the routing mesh of a family.
func writeMesh(b *strings.Builder, f *family, s State, e familyElements) {
	subnet := s.mesh(f.IP).Subnet.Masked().String()
	table := f.keyword() + " " + tableName
	placeholders := strings.NewReplacer(
		"$MESH", subnet,
		"$MSS", strconv.Itoa(s.MTU-f.tcpOverhead),
		"$NOWHERE", AnycastHop(f.IP).String(),
	)
	b.WriteString(placeholders.Replace(f.expand(meshText)))

	fmt.Fprintf(b, "table %s {\n", table)
	bridgeHasFamily := slices.ContainsFunc(s.Bridges, func(br Bridge) bool {
		return br.Name == s.Bridge && br.hasFamily(f.IP)
	})
	if f.IP == network.IPv6 && !bridgeHasFamily {
		// The bridge has no IPv6, so tasks have it only for replies. Reject the connections that they open.
		fmt.Fprintf(b, "chain mesh-forward {\n%s saddr %s ct state new reject with icmpv6 no-route\n}\n", f.keyword(), subnet)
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
func writeHost(b *strings.Builder, f *family, s State, e familyElements) {
	writeBridges(b, f, s.Bridges)
	to := func(a netip.AddrPort) string { return fmt.Sprintf(" : %s . %d", a.Addr(), a.Port()) }
	writeElements(b, f.keyword()+" shoal published", e.published, to)
	writeElements(b, f.keyword()+" shoal bound", e.bound, to)
	none := func(struct{}) string { return "" }
	writeElements(b, f.keyword()+" shoal direct", e.direct, none)
	writeElements(b, f.keyword()+" shoal vnis", e.vnis, none)
	writeElements(b, f.keyword()+" shoal senders", e.senders, none)
}

// writeBridges fills the sets that describe bridges. They change too rarely to be worth updating incrementally.
func writeBridges(b *strings.Builder, f *family, bridges []Bridge) {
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
			if !p.IsValid() || network.FamilyOf(p.Addr()) != f.IP {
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
		writeElements(b, f.keyword()+" shoal "+set, all[set], func(struct{}) string { return "" })
	}
}

// The sets and maps of base.nft that describe bridges and containers' published ports.
var (
	hostSets = []string{
		"bridges", "subnets", "together", "internal", "masqueraded", "routed", "open", "trusted", "direct",
	}
	hostMaps = []string{"published", "bound", "sources"}
)

// newSets declares the sets that 0.1.0 lacks.
const newSets = `table $IP shoal {
	map sources { type $ADDR : $ADDR; flags interval; }
	set direct { type $ADDR . inet_proto . inet_service; }
	set routed { type ifname; }
	set trusted { type ifname . ifname; }
	set open { type ifname; }
}
`

// renderHostUpdate returns the script with which a starting daemon replaces the bridges and published ports.
func renderHostUpdate(s State) string {
	var b strings.Builder
	writeDefines(&b, s)
	s.Tunnels = nil // keep the existing ones
	e := elementsOf(s)

	for _, f := range s.families() {
		b.WriteString(f.expand(newSets))
		for _, set := range hostSets {
			fmt.Fprintf(&b, "flush set %s %s %s\n", f.keyword(), tableName, set)
		}

		for _, name := range hostMaps {
			fmt.Fprintf(&b, "flush map %s %s %s\n", f.keyword(), tableName, name)
		}

		writeHost(&b, f, s, e.byFamily[f.IP])
	}

	return b.String()
}

// renderPortChain returns the rules that pick a backend, uniformly at random or by a hash of the source.
func (f *family) renderPortChain(c *portChain) string {
	var b strings.Builder
	if addrs, restricted := c.listenAddrs(f.IP); restricted {
		if len(addrs) > 0 {
			fmt.Fprintf(&b, "%s daddr != { %s } ", f.keyword(), strings.ReplaceAll(strings.Trim(fmt.Sprint(addrs), "[]"), " ", ", "))
		}

		b.WriteString("return\n")
	}

	slots := c.slots()
	fmt.Fprintf(&b, "meta l4proto %s dnat to ", c.Protocol)
	if c.isSticky() {
		fmt.Fprintf(&b, "jhash %s saddr mod %d seed %#x map {", f.keyword(), len(slots), network.StickySeed)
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

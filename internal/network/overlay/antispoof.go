package overlay

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// antiSpoofTable is the name of the nftables table in a segment's namespace.
const antiSpoofTable = "shoal"

func antiSpoofTables() []ruleset.Table {
	return []ruleset.Table{{Family: unix.NFPROTO_BRIDGE, Name: antiSpoofTable}}
}

// allowedSource holds the source addresses that the container behind a bridge port may use.
type allowedSource struct {
	mac   [6]byte
	addr  netip.Addr
	addr6 netip.Addr // if zero, all IPv6 is dropped
}

// linkLocalAddr returns the IPv6 link-local address derived from the MAC address (RFC 4291, appendix A).
func (s allowedSource) linkLocalAddr() netip.Addr {
	m := s.mac
	return netip.AddrFrom16([16]byte{
		0: 0xfe, 1: 0x80,
		8: m[0] ^ 2, 9: m[1], 10: m[2], 11: 0xff, 12: 0xfe, 13: m[3], 14: m[4], 15: m[5],
	})
}

// The sender's addresses in an ARP packet (RFC 826).
var arpSourceMAC, arpSourceIP = rule.Network(8, 6), rule.Network(14, 4)

// ICMPv6 types of the Neighbor Discovery Protocol, and the offset of an advertisement's target address (RFC 4861).
const (
	ndpRouterAdvert   = 134
	ndpNeighborAdvert = 136
	ndpRedirect       = 137
	ndpTargetOffset   = 8
)

// restrictSource lets ep send only IPv4, ARP and, if it has an address, IPv6, and only from its own addresses. All
// other frames are dropped before the bridge sees them.
func (seg *segment) restrictSource(ep *endpoint) error {
	if len(ep.MAC) != 6 {
		return fmt.Errorf("MAC address %s has %d bytes", ep.MAC, len(ep.MAC))
	}

	s := allowedSource{[6]byte(ep.MAC), ep.Addr, ep.Addr6}

	seg.antiSpoofMu.Lock()
	defer seg.antiSpoofMu.Unlock()

	previous, known := seg.sources[ep.BridgePort]
	if previous == s {
		return nil
	}

	if seg.sources == nil {
		seg.sources = map[string]allowedSource{}
	}

	seg.sources[ep.BridgePort] = s
	if !known && len(seg.sources) <= seg.pruneAbove && seg.appendAntiSpoofRules(ep.BridgePort) == nil {
		return nil
	}

	return seg.writeAntiSpoofRules()
}

// appendAntiSpoofRules adds the rules of a new port, at a cost that does not grow with the number of ports. It fails
// if the table has drifted. The caller must hold seg.antiSpoofMu.
func (seg *segment) appendAntiSpoofRules(port string) error {
	err := seg.ns.Do(func() error {
		intact, err := seg.rulesBaseline.Intact(antiSpoofTables())
		if err == nil && !intact {
			return errors.New("another program has changed the rules")
		}
		return err
	})
	if err != nil {
		return err
	}

	return seg.changeAntiSpoofRules(func(w ruleset.Writer) { addPortRules(w, port, seg.sources[port]) })
}

// repairAntiSpoofRules rewrites the rules if another program has changed them.
func (seg *segment) repairAntiSpoofRules(record recordFunc) error {
	seg.antiSpoofMu.Lock()
	defer seg.antiSpoofMu.Unlock()

	if len(seg.sources) == 0 {
		return nil
	}

	var ok bool
	err := seg.ns.Do(func() (err error) {
		ok, err = seg.rulesBaseline.Intact(antiSpoofTables())
		if err != nil || !ok {
			return err
		}

		return seg.rulesBaseline.EnsureDigest(antiSpoofTables())
	})
	if err != nil || ok {
		return err
	}

	record("ruleset")
	return seg.writeAntiSpoofRules()
}

// writeAntiSpoofRules replaces the rules in one transaction, and forgets interfaces that no longer exist. The caller
// must hold seg.antiSpoofMu.
func (seg *segment) writeAntiSpoofRules() error {
	links, err := seg.nl.LinkList()
	if err != nil {
		return fmt.Errorf("list interfaces: %w", err)
	}

	exists := map[string]bool{}
	for _, l := range links {
		exists[l.Attrs().Name] = true
	}

	maps.DeleteFunc(seg.sources, func(name string, _ allowedSource) bool {
		if exists[name] {
			return false
		}

		// The list may be incomplete, and a port without rules could send anything.
		_, err := seg.nl.LinkByName(name)
		return isLinkNotFound(err)
	})

	seg.pruneAbove = 2 * len(seg.sources)
	return seg.changeAntiSpoofRules(func(w ruleset.Writer) {
		w.DeleteTable()
		w.AddTable()
		w.AddBaseChain("in", ruleset.Filter(ruleset.Prerouting, ruleset.Filtering), nil)

		for _, port := range slices.Sorted(maps.Keys(seg.sources)) {
			addPortRules(w, port, seg.sources[port])
		}
	})
}

// changeAntiSpoofRules commits what write queues, and records the result as the baseline.
func (seg *segment) changeAntiSpoofRules(write func(ruleset.Writer)) error {
	var b ruleset.Batch
	write(b.In(antiSpoofTables()[0]))

	seg.rulesBaseline.Invalidate()
	if err := ruleset.Commit(seg.ns, &b); err != nil {
		return err
	}

	return seg.ns.Do(seg.rulesBaseline.Record)
}

// addPortRules queues a bridge port's chain, and the rule that leads to it from the base chain.
func addPortRules(w ruleset.Writer, port string, src allowedSource) {
	w.AddChain(port, src.rules())
	w.AddRules("in", []rule.Rule{{rule.InName.Is(rule.Name(port)), rule.Goto(port)}})
}

// rules returns the rules that accept frames from s and drop all others.
func (s allowedSource) rules() []rule.Rule {
	carries := func(etherType uint16) rule.Part { return rule.EtherType.Is(rule.Port(etherType)) }
	ownMAC, addr := rule.SourceMAC.Is(s.mac[:]), s.addr.AsSlice()
	rules := []rule.Rule{
		{ownMAC, carries(unix.ETH_P_IP), rule.IPv4.Source().Is(addr), rule.Accept},
		{ownMAC, carries(unix.ETH_P_ARP), arpSourceMAC.Is(s.mac[:]), arpSourceIP.Is(addr), rule.Accept},
	}
	if !s.addr6.IsValid() {
		return append(rules, rule.Rule{rule.Drop})
	}

	ipv6 := carries(unix.ETH_P_IPV6)
	announces := func(icmpType byte) rule.Part {
		return rule.All(ipv6, rule.Protocol.Is([]byte{unix.IPPROTO_ICMPV6}), rule.Transport(0, 1).Is([]byte{icmpType}))
	}

	global, local := s.addr6.AsSlice(), s.linkLocalAddr().AsSlice()
	source, target := rule.IPv6.Source(), rule.Transport(ndpTargetOffset, rule.IPv6.Addr.Size)
	return append(rules, []rule.Rule{
		// A container must not act as a router, and may advertise only its own addresses.
		{announces(ndpRouterAdvert), rule.Drop},
		{announces(ndpRedirect), rule.Drop},
		{ownMAC, announces(ndpNeighborAdvert), source.Is(global), target.Is(global), rule.Accept},
		{ownMAC, announces(ndpNeighborAdvert), source.Is(local), target.Is(local), rule.Accept},
		{announces(ndpNeighborAdvert), rule.Drop},

		{ownMAC, ipv6, source.Is(global), rule.Accept},
		{ownMAC, ipv6, source.Is(local), rule.Accept},
		{rule.Drop},
	}...)
}

package balance

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// EgressLimit says where one address on the default bridge may connect. Package framefilter keeps its container from
// using another.
type EgressLimit struct {
	Source netip.Addr
	Egress *reach.Egress
}

// The ICMPv6 types of neighbor discovery (RFC 4861).
const ndpSolicitation, ndpAdvertisement = 135, 136

// changeEgress writes the difference between the egress limits of two states. hasNodes means that the table has the
// set of the nodes' addresses.
//
// The checkpoint stands before the translation, so a published port counts as the node's address that was dialed.
func (w writer) changeEgress(old, want State, hasNodes bool) {
	bySource := func(limits []EgressLimit) map[string]*reach.Egress {
		lists := map[string]*reach.Egress{}
		for _, l := range limits {
			if network.FamilyOf(l.Source) == w.IP {
				lists[string(l.Source.AsSlice())] = l.Egress
			}
		}
		return lists
	}

	checkpoint[*reach.Egress]{
		sets: []rule.Set{w.egressLists},
		hook: ruleset.Filter(ruleset.Prerouting, ruleset.DestNAT-2),
		rules: []rule.Rule{
			{rule.Reply, rule.Accept},
			{rule.InName.Is(rule.Name(want.Bridge)), w.Source().Dispatch(w.egressLists)},
		},
		listRules: func(e *reach.Egress) []rule.Rule { return w.egressRules(e, hasNodes) },
	}.change(w, bySource(old.Egress), bySource(want.Egress))
}

// egressRules returns the rules that accept what e admits. They refuse the rest, so that a program fails at once.
func (w writer) egressRules(e *reach.Egress, hasNodes bool) (rules []rule.Rule) {
	if e.Public {
		nonPublic := w.Subnets(w.Family, w.ownSubnets(reach.NonPublicSubnets())...)
		public := rule.Rule{w.Dest().NotIn(nonPublic), rule.ToOtherHost}
		if hasNodes {
			public = append(public, w.Dest().NotIn(w.nodes))
		}

		rules = append(rules, append(public, rule.Accept))
	}

	for _, target := range e.Targets {
		if network.FamilyOf(target.Subnet.Addr()) == w.IP {
			rules = append(rules, w.targetRules(target)...)
		}
	}

	if w.IP == network.IPv6 { // even a reply needs the gateway's MAC address
		for _, kind := range []byte{ndpSolicitation, ndpAdvertisement} {
			isKind := rule.All(rule.Protocol.Is([]byte{unix.IPPROTO_ICMPV6}), rule.Transport(0, 1).Is([]byte{kind}))
			rules = append(rules,
				rule.Rule{isKind, w.Dest().In(w.Subnets(w.Family, w.linkScope...)), rule.Accept},
				rule.Rule{isKind, rule.ToHost, rule.Accept})
		}
	}

	// A late segment of a client's connection can look invalid, and a reset for it would end that connection.
	return append(rules, rule.Rule{rule.New, rule.TCP, rule.Reset}, rule.Rule{rule.New, w.Refuse}, rule.Rule{rule.Drop})
}

func (w writer) targetRules(t reach.Target) (rules []rule.Rule) {
	if t.Ports == (reach.PortRange{}) {
		return []rule.Rule{{w.DestWithin(t.Subnet), rule.Accept}}
	}

	ports := rule.DestPort.Between(rule.Port(uint16(t.Ports.First)), rule.Port(uint16(t.Ports.Last)))
	for _, name := range []string{"tcp", "udp", "sctp"} {
		if t.Ports.Protocol == "" || t.Ports.Protocol == name {
			protocol := rule.Protocol.Is([]byte{protocols[name]})
			rules = append(rules, rule.Rule{w.DestWithin(t.Subnet), protocol, ports, rule.Accept})
		}
	}
	return rules
}

package overlay

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network/ruleset"
)

// antiSpoofTable is the name of the nftables table in a segment's namespace.
const antiSpoofTable = "shoal"

func antiSpoofTables() []ruleset.Table {
	return []ruleset.Table{{Family: byte(nftables.TableFamilyBridge), Name: antiSpoofTable}}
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

// Byte offsets of the source addresses in the headers of Ethernet (IEEE 802.3), IPv4 (RFC 791), IPv6 (RFC 8200)
// and ARP (RFC 826).
const (
	etherSourceOffset  = 6
	ipSourceOffset     = 12
	ip6SourceOffset    = 8
	arpSourceMACOffset = 8
	arpSourceIPOffset  = 14
)

// reg1 is NFT_REG_1, the first data register of nftables.
const reg1 = 1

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

	return seg.changeAntiSpoofRules(func(conn *nftables.Conn, in *nftables.Chain) {
		addPortRules(conn, in, port, seg.sources[port])
	})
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
	return seg.changeAntiSpoofRules(func(conn *nftables.Conn, in *nftables.Chain) {
		conn.AddTable(in.Table) // deleting a missing table would fail
		conn.DelTable(in.Table)
		conn.AddTable(in.Table)
		conn.AddChain(in)

		for _, port := range slices.Sorted(maps.Keys(seg.sources)) {
			addPortRules(conn, in, port, seg.sources[port])
		}
	})
}

// changeAntiSpoofRules commits the messages of queue and records the result as the baseline. in is the base chain.
func (seg *segment) changeAntiSpoofRules(queue func(conn *nftables.Conn, in *nftables.Chain)) error {
	conn, err := nftables.New(nftables.WithNetNSFd(seg.ns.FD()), nftables.WithSockOptions(ruleset.LargeBuffers))
	if err != nil {
		return fmt.Errorf("open nftables: %w", err)
	}

	queue(conn, &nftables.Chain{
		Table:    &nftables.Table{Family: nftables.TableFamilyBridge, Name: antiSpoofTable},
		Name:     "in",
		Type:     nftables.ChainTypeFilter,
		Hooknum:  nftables.ChainHookPrerouting,
		Priority: nftables.ChainPriorityFilter,
	})

	seg.rulesBaseline.Invalidate()
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("change nftables: %w", err)
	}

	return seg.ns.Do(seg.rulesBaseline.Record)
}

// addPortRules queues a bridge port's chain, and the rule that leads to it from the base chain in.
func addPortRules(conn *nftables.Conn, in *nftables.Chain, port string, src allowedSource) {
	chain := conn.AddChain(&nftables.Chain{Table: in.Table, Name: port})
	paddedName := append([]byte(port), make([]byte, unix.IFNAMSIZ-len(port))...)
	exprs := append(matchMeta(expr.MetaKeyIIFNAME, paddedName), &expr.Verdict{Kind: expr.VerdictGoto, Chain: port})
	conn.AddRule(&nftables.Rule{Table: in.Table, Chain: in, Exprs: exprs})
	addSourceRules(conn, chain, src)
}

// addSourceRules queues the rules of one bridge port's chain: accept frames from src and drop all others.
func addSourceRules(conn *nftables.Conn, chain *nftables.Chain, src allowedSource) {
	rule := func(verdict expr.VerdictKind, matches ...[]expr.Any) {
		exprs := append(slices.Concat(matches...), &expr.Verdict{Kind: verdict})
		conn.AddRule(&nftables.Rule{Table: chain.Table, Chain: chain, Exprs: exprs})
	}

	ownMAC := matchPayload(expr.PayloadBaseLLHeader, etherSourceOffset, src.mac[:])
	rule(expr.VerdictAccept, ownMAC, matchEtherType(unix.ETH_P_IP),
		matchPayload(expr.PayloadBaseNetworkHeader, ipSourceOffset, src.addr.AsSlice()))
	rule(expr.VerdictAccept, ownMAC, matchEtherType(unix.ETH_P_ARP),
		matchPayload(expr.PayloadBaseNetworkHeader, arpSourceMACOffset, src.mac[:]),
		matchPayload(expr.PayloadBaseNetworkHeader, arpSourceIPOffset, src.addr.AsSlice()))

	if src.addr6.IsValid() {
		ipv6 := matchEtherType(unix.ETH_P_IPV6)
		ownAddrs := []netip.Addr{src.addr6, src.linkLocalAddr()}

		// A container must not act as a router, and may advertise only its own addresses.
		rule(expr.VerdictDrop, ipv6, matchICMPv6Type(ndpRouterAdvert))
		rule(expr.VerdictDrop, ipv6, matchICMPv6Type(ndpRedirect))
		for _, a := range ownAddrs {
			rule(expr.VerdictAccept, ownMAC, ipv6, matchICMPv6Type(ndpNeighborAdvert),
				matchPayload(expr.PayloadBaseNetworkHeader, ip6SourceOffset, a.AsSlice()),
				matchPayload(expr.PayloadBaseTransportHeader, ndpTargetOffset, a.AsSlice()))
		}
		rule(expr.VerdictDrop, ipv6, matchICMPv6Type(ndpNeighborAdvert))

		for _, a := range ownAddrs {
			rule(expr.VerdictAccept, ownMAC, ipv6,
				matchPayload(expr.PayloadBaseNetworkHeader, ip6SourceOffset, a.AsSlice()))
		}
	}

	rule(expr.VerdictDrop)
}

func matchICMPv6Type(kind byte) []expr.Any {
	return slices.Concat(
		matchMeta(expr.MetaKeyL4PROTO, []byte{unix.IPPROTO_ICMPV6}),
		matchPayload(expr.PayloadBaseTransportHeader, 0, []byte{kind}),
	)
}

func matchMeta(key expr.MetaKey, value []byte) []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: key, Register: reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: value},
	}
}

func matchEtherType(etherType uint16) []expr.Any {
	return matchMeta(expr.MetaKeyPROTOCOL, binary.BigEndian.AppendUint16(nil, etherType))
}

func matchPayload(base expr.PayloadBase, offset uint32, value []byte) []expr.Any {
	return []expr.Any{
		&expr.Payload{
			DestRegister: reg1,
			Base:         base,
			Offset:       offset,
			Len:          uint32(len(value)),
		},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: bytes.Clone(value)},
	}
}

package virtual

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// contactedSet records the backends to which the container has opened a TCP connection through a VIP. Like
// datagramsSet, it saves most scans of conntrack.
const contactedSet = "contacted"

const maxContacted = 1 << 16

func (f family) contacted() rule.Set {
	return rule.Set{Name: contactedSet, Key: f.Addr, Dynamic: maxContacted}
}

// addContactTracking queues contactedSet and the rule that fills it. A NAT chain sees only a connection's first packet.
func (w *writer) addContactTracking() {
	w.AddSet(w.contacted())
	w.AddBaseChain("contact", ruleset.NAT(ruleset.Postrouting, ruleset.SourceNAT), []rule.Rule{
		{rule.TCP, rule.Redirected, w.Dest().AddTo(w.contacted())},
	})
}

// ResetConnections ends the TCP connections that the namespace has opened to the given addresses. Unless thorough is
// set, it looks for them only if the container has ever reached one of these through a VIP.
//
// It deletes their conntrack entries, so that the next packet goes to another backend or is refused, and either
// answers with a reset. Where the kernel allows it, it also aborts their sockets, which wakes a client that only reads.
func ResetConnections(ns *netns.Namespace, gone []netip.Addr, thorough bool) error {
	if found, err := hasFlows(ns); err != nil || !found {
		return err
	}

	for _, f := range families {
		filter := &goneFilter{gone: map[netip.Addr]bool{}}
		for _, a := range gone {
			if network.FamilyOf(a) == f.IP {
				filter.gone[a] = true
			}
		}

		if len(filter.gone) > 0 && (thorough || f.mayHaveContacted(ns, filter.gone)) {
			if err := f.resetFlows(ns, filter); err != nil {
				return err
			}
		}
	}

	return nil
}

// mayHaveContacted reports whether contactedSet has one of the addresses, or cannot be read although it exists.
func (f family) mayHaveContacted(ns *netns.Namespace, addrs map[netip.Addr]bool) bool {
	conn, err := ruleset.Connect(ns)
	if err != nil {
		return true
	}
	defer conn.Close()

	contacted, err := conn.Elements(f.table(), f.contacted())
	if err != nil {
		return !errors.Is(err, unix.ENOENT)
	}
	return slices.ContainsFunc(contacted, func(e rule.Element) bool { return addrs[addrOf(e.Key)] })
}

func (f family) resetFlows(ns *netns.Namespace, filter *goneFilter) error {
	h, err := ns.Netlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer func() { go h.Close() }() // see ruleset.Conn.Close

	if _, err := h.DeleteFlows(int(f.IP), filter); err != nil {
		return fmt.Errorf("delete TCP flows: %w", err)
	}

	return ns.Do(func() error {
		for _, flow := range filter.matched {
			// This fails for IPv6, for a socket that has closed meanwhile, and without CONFIG_INET_DIAG_DESTROY.
			_ = netlink.SocketDestroy(
				&net.TCPAddr{IP: flow.SrcIP, Port: int(flow.SrcPort)},
				&net.TCPAddr{IP: flow.DstIP, Port: int(flow.DstPort)})
		}
		return nil
	})
}

// goneFilter matches the TCP flows to the addresses in gone that neither side has closed.
type goneFilter struct {
	gone    map[netip.Addr]bool
	matched []netlink.IPTuple // as the client's socket sees them
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (f *goneFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	if flow.Forward.Protocol != unix.IPPROTO_TCP || !f.gone[addrOf(flow.Reverse.SrcIP)] {
		return false
	}
	if tcp, ok := flow.ProtoInfo.(*netlink.ProtoInfoTCP); ok && tcp.State > nl.TCP_CONNTRACK_ESTABLISHED {
		return false
	}

	f.matched = append(f.matched, flow.Forward)
	return true
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

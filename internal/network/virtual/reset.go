package virtual

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// contactedSet records the backends to which the container has opened a TCP connection through a VIP. Like
// datagramsSet, it saves most scans of conntrack.
const contactedSet = "contacted"

const (
	maxContacted = 1 << 16
	// statusDestinationNAT is IPS_DST_NAT of uapi/linux/netfilter/nf_conntrack_common.h.
	statusDestinationNAT = 1 << 5
)

// addContactTracking queues contactedSet and the rule that fills it. A NAT chain sees only a connection's first packet.
func (w *writer) addContactTracking() {
	w.keepErr(w.conn.AddSet(&nftables.Set{
		Table:   w.table,
		ID:      w.newSetID(),
		Name:    contactedSet,
		Dynamic: true,
		Size:    maxContacted,
		KeyType: w.addrType,
	}, nil))

	chain := w.chain("contact")
	chain.Type = nftables.ChainTypeNAT
	chain.Hooknum = nftables.ChainHookPostrouting
	chain.Priority = nftables.ChainPriorityNATSource
	w.conn.AddChain(chain)

	zero := make([]byte, 4)
	w.addRule(chain,
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: []byte{unix.IPPROTO_TCP}},
		&expr.Ct{Key: expr.CtKeySTATUS, Register: reg1},
		&expr.Bitwise{
			SourceRegister: reg1,
			DestRegister:   reg1,
			Len:            4,
			Mask:           binaryutil.NativeEndian.PutUint32(statusDestinationNAT),
			Xor:            zero,
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg1, Data: zero},
		w.loadDestination(),
		&expr.Dynset{SrcRegKey: reg1, SetName: contactedSet, Operation: unix.NFT_DYNSET_OP_UPDATE})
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
			if network.FamilyOf(a) == f.Family {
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
	w, err := newWriter(f, ns)
	if err != nil {
		return true
	}
	defer w.close()

	contacted, err := w.conn.GetSetElements(&nftables.Set{Table: w.table, Name: contactedSet, KeyType: w.addrType})
	if err != nil {
		return !errors.Is(err, unix.ENOENT)
	}
	return slices.ContainsFunc(contacted, func(e nftables.SetElement) bool { return addrs[addrOf(e.Key)] })
}

func (f family) resetFlows(ns *netns.Namespace, filter *goneFilter) error {
	h, err := ns.Netlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer func() { go h.Close() }() // see writer.close

	if _, err := h.DeleteFlows(int(f.Family), filter); err != nil {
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

package virtual

import (
	"bytes"
	"fmt"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/rule"
)

// datagramsSet records the VIPs to which the container has sent UDP, so that most changes can skip the conntrack
// scan. A scan costs 9 ms of CPU per container, ten times the change itself, because all namespaces share one
// conntrack table.
const datagramsSet = "datagrams"

func (f family) datagrams() rule.Set {
	return rule.Set{Name: datagramsSet, Key: f.Addr, Dynamic: maxServices}
}

const maxServices = 1 << 16 // on the networks of one container

// flushStaleFlows deletes the conntrack entries of UDP flows to vips that do not end at a current backend. newTable
// means that the table was just recreated, so its dynamic sets miss older flows and must be refilled.
func (w *writer) flushStaleFlows(vips []network.VIP, newTable bool) error {
	if len(vips) == 0 {
		return nil
	}

	ns := w.conn.Namespace()
	if newTable {
		if found, err := hasFlows(ns); err != nil || !found {
			return err
		}
	} else {
		sent, err := w.conn.Elements(w.table(), w.datagrams())
		if err != nil {
			return err
		}

		vips = slices.DeleteFunc(slices.Clone(vips), func(v network.VIP) bool {
			return !slices.ContainsFunc(sent, func(e rule.Element) bool {
				return slices.Equal(e.Key, v.Addr.AsSlice())
			})
		})
		if len(vips) == 0 {
			return nil
		}
	}

	h, err := ns.Netlink(unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer func() { go h.Close() }() // see ruleset.Conn.Close

	f := staleFlowFilter{
		backends:  map[netip.Addr][]netip.Addr{},
		active:    map[netip.Addr]bool{},
		contacted: map[netip.Addr]bool{},
	}
	for _, v := range vips {
		f.backends[v.Addr] = v.Backends
	}

	if _, err := h.DeleteFlows(int(w.IP), f); err != nil {
		return fmt.Errorf("move UDP flows: %w", err)
	}
	if !newTable || len(f.active)+len(f.contacted) == 0 {
		return nil
	}

	w.fillSet(w.datagrams(), f.active)
	w.fillSet(w.contacted(), f.contacted)
	return w.flush()
}

// fillSet queues the addition of addresses to a set.
func (w *writer) fillSet(set rule.Set, addrs map[netip.Addr]bool) {
	var elements []rule.Element
	for a := range addrs {
		elements = append(elements, rule.Element{Key: a.AsSlice()})
	}

	w.AddElements(set, elements)
}

// staleFlowFilter matches UDP flows to a VIP that do not end at one of its backends.
type staleFlowFilter struct {
	backends  map[netip.Addr][]netip.Addr
	active    map[netip.Addr]bool // collects the VIPs that still have valid flows
	contacted map[netip.Addr]bool // collects the backends that have TCP connections
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (f staleFlowFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	dst, src := addrOf(flow.Forward.DstIP), addrOf(flow.Reverse.SrcIP)
	backends, ours := f.backends[dst]
	if ours && flow.Forward.Protocol == unix.IPPROTO_TCP {
		f.contacted[src] = true
	}
	if !ours || flow.Forward.Protocol != unix.IPPROTO_UDP {
		return false
	}

	if slices.Contains(backends, src) {
		f.active[dst] = true
		return false
	}

	return true
}

// hasFlows reports whether the namespace has any conntrack entries.
func hasFlows(ns *netns.Namespace) (bool, error) {
	var count []byte
	err := ns.Do(func() (err error) {
		count, err = os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
		return err
	})
	if err != nil {
		return false, fmt.Errorf("read conntrack entry count: %w", err)
	}

	return string(bytes.TrimSpace(count)) != "0", nil
}

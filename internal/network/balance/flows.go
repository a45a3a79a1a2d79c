package balance

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// flushStaleFlows deletes the conntrack entries of UDP flows to published ports that point to a removed backend, or
// to the host from before the port was published. Their next packet is balanced again. It checks the ports that
// differ between the two states, or all ports if old is nil.
func (t *Table) flushStaleFlows(old *State, want State) error {
	for _, f := range want.families() {
		if err := t.flushFamilyFlows(f.IP, old, want); err != nil {
			return err
		}
	}
	return nil
}

func (t *Table) flushFamilyFlows(family network.Family, old *State, want State) error {
	changed := changedUDPPorts(family, old, want)
	if len(changed) == 0 {
		return nil
	}

	addrs, err := t.cfg.Netlink.AddrList(nil, int(family))
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}

	f := staleFlowFilter{ports: changed, local: make(map[netip.Addr]bool, len(addrs))}
	for _, a := range addrs {
		f.local[addrOf(a.IP)] = true
	}

	n, err := t.cfg.Netlink.DeleteFlows(int(family), f)
	if err != nil {
		return fmt.Errorf("move UDP flows: %w", err)
	}

	if n > 0 {
		t.cfg.Log.Info("UDP flows moved to other tasks", "flows", n)
	}

	return nil
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// changedUDPPorts returns the UDP ports that changed in family f, with their new backends.
func changedUDPPorts(f network.Family, old *State, want State) map[uint16]network.Port {
	before := map[uint16]network.Port{}
	if old != nil {
		before = udpPorts(f, *old)
	}

	after := udpPorts(f, want)
	for p, prev := range before {
		next, stays := after[p]
		switch {
		case !stays:
			after[p] = network.Port{}
		case prev.Equal(next):
			delete(after, p)
		}
	}

	return after
}

func udpPorts(f network.Family, s State) map[uint16]network.Port {
	out := map[uint16]network.Port{}
	if m := s.mesh(f); m != nil {
		for _, p := range m.Ports {
			if p.Protocol == "udp" {
				out[p.Published] = p
			}
		}
	}

	for _, p := range s.Published {
		if p.Protocol == "udp" && network.FamilyOf(p.To.Addr()) == f {
			o := out[p.Port]
			// Clip, because the mesh's slice is shared.
			o.Backends = append(slices.Clip(o.Backends), network.Backend{Addr: p.To.Addr(), Port: p.To.Port()})
			out[p.Port] = o
		}
	}

	return out
}

// staleFlowFilter matches UDP flows to a published port that do not end at one of its backends.
type staleFlowFilter struct {
	ports map[uint16]network.Port
	local map[netip.Addr]bool
}

// MatchConntrackFlow implements [netlink.CustomConntrackFilter].
func (f staleFlowFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	if flow.Forward.Protocol != unix.IPPROTO_UDP {
		return false
	}

	port, ours := f.ports[flow.Forward.DstPort]
	dst, src := addrOf(flow.Forward.DstIP), addrOf(flow.Reverse.SrcIP)
	if !ours || !f.local[dst] && !dst.IsLoopback() {
		return false
	}
	if !port.Publishing.ListensOn(dst) { // not published at this address, so the flow must not be translated
		return src != dst
	}

	return !slices.Contains(port.Backends, network.Backend{Addr: src, Port: flow.Reverse.SrcPort})
}

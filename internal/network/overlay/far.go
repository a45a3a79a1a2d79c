package overlay

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// far is where an address of a task on another node is: its link address and, of IPv4, where tunnels to the node go, which of
// IPv6 the task's other address says.
type far struct {
	mac      [6]byte
	underlay netip.Addr
}

func macArray(a netip.Addr) [6]byte { return [6]byte(network.MAC(a)) }

// answer6 has the tunnel answer for addresses of IPv6 on other nodes, for which it needs IPv6 itself, but no address.
func (g *segment) answer6(mtu int) error {
	const least = 1280 // RFC 8200
	if mtu < least {
		return fmt.Errorf("IPv6 needs an MTU of %d, and a tunnel from this host has %d: make the network without IPv6, or raise the MTU of the host's interface", least, mtu)
	}

	return g.ns.Do(func() error {
		for _, s := range [][2]string{{"addr_gen_mode", "1"}, {"disable_ipv6", "0"}} {
			if _, err := setSysctl("net/ipv6/conf/"+segmentTunnel+"/"+s[0], s[1]); err != nil {
				return fmt.Errorf("IPv6 of the tunnel: %w", err)
			}
		}

		return nil
	})
}

// remote are the addresses of a network that live on other nodes.
func remote(o *network.Overlay, self string) map[netip.Addr]far {
	at := make(map[string]netip.Addr, len(o.Peers))
	for _, p := range o.Peers {
		at[p.NodeID] = end(o.Encrypted, p)
	}

	out := make(map[netip.Addr]far, len(o.Endpoints))
	for _, e := range o.Endpoints {
		u := at[e.NodeID]
		if e.NodeID == self || u.BitLen() != at[self].BitLen() || !e.Addr.Is4() {
			continue
		}

		out[e.Addr] = far{macArray(e.Addr), u}
		if e.Addr6.IsValid() {
			out[e.Addr6] = far{mac: macArray(e.Addr)}
		}
	}

	return out
}

// entries are what leads to an address on another node: its link address, to be answered for it; where that is behind
// the tunnel; and that it is behind the tunnel.
func entries(tunnel int, a netip.Addr, f far) []*netlink.Neigh {
	mac := net.HardwareAddr(f.mac[:])
	answer := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       int(network.FamilyOf(a)),
		State:        netlink.NUD_PERMANENT,
		IP:           a.AsSlice(),
		HardwareAddr: mac,
	}
	if a.Is6() {
		return []*netlink.Neigh{answer}
	}

	behind := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       unix.AF_BRIDGE,
		State:        netlink.NUD_PERMANENT,
		Flags:        netlink.NTF_SELF,
		HardwareAddr: mac,
	}
	if f.underlay.IsValid() {
		behind.IP = f.underlay.AsSlice()
	}

	return []*netlink.Neigh{
		behind,
		{
			LinkIndex:    tunnel,
			Family:       unix.AF_BRIDGE,
			State:        netlink.NUD_NOARP,
			Flags:        netlink.NTF_MASTER,
			HardwareAddr: mac,
		},
		answer,
	}
}

// dump reads which addresses the segment leads elsewhere. One of IPv4 of which a part is missing is there without a node.
func (g *segment) dump(tunnel int) (map[netip.Addr]far, error) {
	out := map[netip.Addr]far{}
	parts := map[netip.Addr]int{}
	for _, f := range network.Families {
		known, err := g.nl.NeighList(tunnel, int(f))
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}

		for _, n := range known {
			a, ok := netip.AddrFromSlice(n.IP)
			if a = a.Unmap(); !ok || n.State&netlink.NUD_PERMANENT == 0 || len(n.HardwareAddr) != 6 || a.IsMulticast() {
				continue
			}

			mac := [6]byte(n.HardwareAddr)
			if a.Is4() {
				if mac != macArray(a) {
					continue
				}

				parts[a]++
			}

			out[a] = far{mac: mac}
		}
	}

	forwards, err := g.nl.NeighList(tunnel, unix.AF_BRIDGE)
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}

	for _, f := range forwards {
		if len(f.HardwareAddr) != 6 || f.LinkIndex != tunnel || f.Flags&netlink.NTF_MASTER != 0 && f.State&netlink.NUD_PERMANENT != 0 {
			continue // the last is the device's own, which is drawn and may look like one of ours
		}

		a := netip.AddrFrom4([4]byte(f.HardwareAddr[2:])) // see network.MAC
		if [6]byte(f.HardwareAddr) != macArray(a) {
			continue
		}

		parts[a]++
		if u := addrOf(f.IP); u.IsValid() {
			out[a] = far{macArray(a), u}
		} else if _, there := out[a]; !there {
			out[a] = far{mac: macArray(a)}
		}
	}

	for a, n := range parts {
		if n < 3 {
			out[a] = far{mac: macArray(a)}
		}
	}

	return out, nil
}

// put leads the addresses of want elsewhere.
func (g *segment) put(tunnel int, have, want map[netip.Addr]far, note func(string, ...any)) error {
	for a, f := range want {
		if was, ok := have[a]; ok && was == f {
			continue
		}

		note("way to %s", a)
		for _, n := range entries(tunnel, a, f) {
			if err := g.nl.NeighSet(n); err != nil {
				return fmt.Errorf("address %s at %s: %w", a, f.underlay, err)
			}
		}
	}

	return nil
}

// drop forgets the addresses that are not in want any more.
func (g *segment) drop(tunnel int, have, want map[netip.Addr]far, note func(string, ...any)) error {
	for a, f := range have {
		if _, stays := want[a]; stays {
			continue
		}

		note("way to %s", a)
		for _, n := range entries(tunnel, a, f) {
			if err := g.nl.NeighDel(n); err != nil && !isGone(err) {
				return fmt.Errorf("forget address %s: %w", a, err)
			}
		}
	}

	return nil
}

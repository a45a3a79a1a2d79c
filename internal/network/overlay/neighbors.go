package overlay

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// neighbor holds the MAC address of a remote task and the tunnel address of its node. For IPv6 addresses tunnelAddr
// is zero, because the task's IPv4 neighbor already maps the same MAC address to its node.
type neighbor struct {
	mac        [6]byte
	tunnelAddr netip.Addr
}

func macArray(a netip.Addr) [6]byte { return [6]byte(network.MAC(a)) }

// minMTU6 is the smallest MTU of an interface with IPv6 (RFC 8200).
const minMTU6 = 1280

// enableNDPProxy lets the VXLAN device answer neighbor solicitations for remote addresses. For that the device needs
// IPv6 enabled, but no address.
func (seg *segment) enableNDPProxy(mtu int) error {
	if mtu < minMTU6 {
		return fmt.Errorf(
			"IPv6 needs an MTU of %d, and a tunnel from this host has %d: "+
				"create the network without IPv6, or raise the MTU of the host's interface",
			minMTU6, mtu)
	}

	return seg.ns.Do(func() error {
		for _, s := range [][2]string{{"addr_gen_mode", "1"}, {"disable_ipv6", "0"}} {
			if _, err := setSysctl("net/ipv6/conf/"+segmentTunnel+"/"+s[0], s[1]); err != nil {
				return fmt.Errorf("IPv6 of the tunnel: %w", err)
			}
		}

		return nil
	})
}

// remoteNeighbors returns the addresses of o that are on nodes other than self.
func remoteNeighbors(o *network.Overlay, self string) map[netip.Addr]neighbor {
	tunnelAddrs := make(map[string]netip.Addr, len(o.Peers))
	for _, p := range o.Peers {
		tunnelAddrs[p.NodeID] = tunnelAddr(o.Encrypted, p)
	}

	out := make(map[netip.Addr]neighbor, len(o.Endpoints))
	for _, e := range o.Endpoints {
		remote := tunnelAddrs[e.NodeID]
		if e.NodeID == self || remote.BitLen() != tunnelAddrs[self].BitLen() || !e.Addr.Is4() {
			continue
		}

		out[e.Addr] = neighbor{macArray(e.Addr), remote}
		if e.Addr6.IsValid() {
			out[e.Addr6] = neighbor{mac: macArray(e.Addr)}
		}
	}

	return out
}

// tunnelEntries returns the kernel entries for an address behind a tunnel: the VXLAN FDB entry (MAC to node) and the
// ARP or NDP entry (IP to MAC). An IPv6 address needs only the latter.
func tunnelEntries(tunnel int, a netip.Addr, mac net.HardwareAddr, underlay netip.Addr) []*netlink.Neigh {
	entry := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       int(network.FamilyOf(a)),
		State:        netlink.NUD_PERMANENT,
		IP:           a.AsSlice(),
		HardwareAddr: mac,
	}
	if a.Is6() {
		return []*netlink.Neigh{entry}
	}

	fdbEntry := &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       unix.AF_BRIDGE,
		State:        netlink.NUD_PERMANENT,
		Flags:        netlink.NTF_SELF,
		HardwareAddr: mac,
	}
	if underlay.IsValid() {
		fdbEntry.IP = underlay.AsSlice()
	}

	return []*netlink.Neigh{fdbEntry, entry}
}

// neighborEntries returns the [tunnelEntries] of a remote address, and between those of an IPv4 address the bridge FDB
// entry (MAC to VXLAN port).
func neighborEntries(tunnel int, a netip.Addr, nb neighbor) []*netlink.Neigh {
	entries := tunnelEntries(tunnel, a, nb.mac[:], nb.tunnelAddr)
	if a.Is6() {
		return entries
	}

	return slices.Insert(entries, 1, &netlink.Neigh{
		LinkIndex:    tunnel,
		Family:       unix.AF_BRIDGE,
		State:        netlink.NUD_NOARP,
		Flags:        netlink.NTF_MASTER,
		HardwareAddr: nb.mac[:],
	})
}

// readNeighbors reads the segment's neighbors from the kernel. An IPv4 address that lacks one of its three entries
// gets a zero tunnelAddr, so that it differs from the desired neighbor and is rewritten.
func (seg *segment) readNeighbors(tunnel int) (map[netip.Addr]neighbor, error) {
	out := map[netip.Addr]neighbor{}
	entryCount := map[netip.Addr]int{} // entries found per IPv4 address
	for _, f := range network.Families {
		entries, err := seg.nl.NeighList(tunnel, int(f))
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}

		for _, n := range entries {
			a, ok := netip.AddrFromSlice(n.IP)
			a = a.Unmap()
			if !ok || n.State&netlink.NUD_PERMANENT == 0 || len(n.HardwareAddr) != 6 || a.IsMulticast() {
				continue
			}

			mac := [6]byte(n.HardwareAddr)
			if a.Is4() {
				if mac != macArray(a) {
					continue
				}

				entryCount[a]++
			}

			out[a] = neighbor{mac: mac}
		}
	}

	fdb, err := seg.nl.NeighList(tunnel, unix.AF_BRIDGE)
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}

	for _, f := range fdb {
		deviceOwn := f.MasterIndex != 0 && f.State&netlink.NUD_PERMANENT != 0
		if len(f.HardwareAddr) != 6 || f.LinkIndex != tunnel || deviceOwn {
			continue // the device's own MAC address is random and may look like a task's
		}

		a := netip.AddrFrom4([4]byte(f.HardwareAddr[2:])) // see network.MAC
		if [6]byte(f.HardwareAddr) != macArray(a) {
			continue
		}

		entryCount[a]++
		if remote := addrOf(f.IP); remote.IsValid() {
			out[a] = neighbor{macArray(a), remote}
		} else if _, ok := out[a]; !ok {
			out[a] = neighbor{mac: macArray(a)}
		}
	}

	for a, n := range entryCount {
		if n < 3 {
			out[a] = neighbor{mac: macArray(a)}
		}
	}

	return out, nil
}

// addNeighbors writes the neighbors in want that are missing or different in have.
func (seg *segment) addNeighbors(tunnel int, have, want map[netip.Addr]neighbor, record recordFunc) error {
	for a, nb := range want {
		if old, ok := have[a]; ok && old == nb {
			continue
		}

		record("neighbor entry for %s", a)
		for _, n := range neighborEntries(tunnel, a, nb) {
			if err := seg.nl.NeighSet(n); err != nil {
				return fmt.Errorf("address %s at %s: %w", a, nb.tunnelAddr, err)
			}
		}
	}

	return nil
}

// pruneNeighbors deletes the neighbors in have that are not in want.
func (seg *segment) pruneNeighbors(tunnel int, have, want map[netip.Addr]neighbor, record recordFunc) error {
	for a, nb := range have {
		if _, stays := want[a]; stays {
			continue
		}

		// The kernel wants a node even if that entry is missing, and this one matches any.
		nb.tunnelAddr = cmp.Or(nb.tunnelAddr, netip.IPv4Unspecified())

		record("neighbor entry for %s", a)
		for _, n := range neighborEntries(tunnel, a, nb) {
			if err := seg.nl.NeighDel(n); err != nil && !isGone(err) {
				return fmt.Errorf("remove neighbor entry for %s: %w", a, err)
			}
		}
	}

	return nil
}

package overlay

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
)

// dump reads from the kernel what there is of want's mesh, and of an older one. It never says that a device is as
// wanted: that is ensureTunnel's to see.
func (k *Kernel) dump(want *mesh) (*mesh, error) {
	m := &mesh{ingress: &network.Ingress{}, routes: map[netip.Addr]netip.Addr{}, fallback: map[netip.Prefix]bool{}}
	if want.ingress == nil {
		return m, nil
	}

	var at links
	if l, err := k.nl.LinkByName(k.cfg.BridgeName); err == nil {
		at.bridge = l.Attrs().Index
	}

	if l, err := k.nl.LinkByName(k.cfg.TunnelName); err == nil {
		at.tunnel = l.Attrs().Index
	}

	for _, f := range k.families() {
		routes, err := k.nl.RouteListFiltered(int(f), &netlink.Route{Protocol: routeProtocol}, netlink.RT_FILTER_PROTOCOL)
		if err != nil {
			return nil, fmt.Errorf("list routes: %w", err)
		}

		for _, r := range routes {
			k.sortRoute(m, r, at)
		}
	}

	if at.tunnel == 0 {
		return m, nil
	}

	var err error
	if m.peers, err = k.dumpPeers(at.tunnel); err != nil {
		return nil, err
	}

	m.answers = true
	for _, f := range want.families() {
		ok, err := k.answers(f, at.tunnel)
		if err != nil {
			return nil, err
		}

		_, anycast := m.peers[hopOf(f, anycastAddr)]
		m.answers = m.answers && ok && anycast
	}

	for _, f := range network.Families {
		delete(m.peers, hopOf(f, anycastAddr))
	}

	return m, nil
}

// answers says whether the rule and the route for answers of a family are there.
func (k *Kernel) answers(f network.Family, tunnel int) (bool, error) {
	answer, err := k.nl.RouteListFiltered(int(f), answerRoute(f, tunnel), netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_OIF|netlink.RT_FILTER_GW)
	if err != nil {
		return false, fmt.Errorf("list routes of table %d: %w", answerTable, err)
	}
	rules, err := k.ourRules(f)
	return len(answer) == 1 && len(rules) == 1 && k.isAnswerRule(rules[0]), err
}

// sortRoute notes in m what a route of ours does.
func (k *Kernel) sortRoute(m *mesh, r netlink.Route, at links) {
	dst := netip.Prefix{}
	if r.Dst != nil {
		dst = prefixOf(r.Dst)
	}

	switch {
	case r.Type == unix.RTN_UNREACHABLE && dst.IsValid():
		m.fallback[dst] = true
	case dst.IsSingleIP() && r.LinkIndex == at.bridge && r.Gw == nil:
		m.routes[dst.Addr()] = netip.Addr{}
	case dst.IsSingleIP() && r.LinkIndex == at.tunnel && r.Gw != nil:
		m.routes[dst.Addr()] = addrOf(r.Gw)
	default:
		m.stray = append(m.stray, r)
	}
}

// dumpPeers reads the neighbours of the tunnel. One of which a half is missing is there with the zero address, so that
// it differs from any that is wanted.
func (k *Kernel) dumpPeers(tunnel int) (map[netip.Addr]netip.Addr, error) {
	var neighbours []netlink.Neigh
	for _, f := range k.families() {
		list, err := k.nl.NeighList(tunnel, int(f))
		if err != nil {
			return nil, fmt.Errorf("list neighbours: %w", err)
		}

		neighbours = append(neighbours, list...)
	}

	forwards, err := k.nl.NeighList(tunnel, unix.AF_BRIDGE)
	if err != nil {
		return nil, fmt.Errorf("list forwarding entries: %w", err)
	}

	peers := map[netip.Addr]netip.Addr{}
	known := map[string]netip.Addr{}
	for _, n := range neighbours {
		a := addrOf(n.IP)
		if !a.IsValid() || n.State&netlink.NUD_PERMANENT == 0 {
			continue
		}

		if a.Is4() {
			known[n.HardwareAddr.String()] = a
		} else if a != hopOf(network.IPv6, anycastAddr) && n.HardwareAddr.String() != hopMAC(a).String() {
			continue // it is told anew
		}

		peers[a] = netip.Addr{}
	}

	for _, f := range forwards {
		if len(f.HardwareAddr) != 6 {
			continue
		}

		h := f.HardwareAddr
		a := netip.AddrFrom4([4]byte(h[2:])) // see network.MAC
		if h.String() != network.MAC(a).String() {
			continue
		}

		if _, half := peers[a]; half && known[h.String()] == a {
			peers[a] = addrOf(f.IP)
		} else {
			peers[a] = netip.Addr{}
		}
	}

	return peers, nil
}

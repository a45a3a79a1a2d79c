package overlay

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/local"
)

// maxMTU is the default MTU of container interfaces, in bytes. A smaller MTU on the host's uplink lowers it.
const maxMTU = 1500

func (k *Kernel) subnetFile() string { return filepath.Join(k.cfg.StateDir, "bridge.json") }

// bridgeSubnets holds the subnets of the default bridge as they are saved on disk.
type bridgeSubnets struct {
	Subnet  netip.Prefix
	Subnet6 netip.Prefix `json:",omitzero"`
}

// chooseSubnets picks and saves the subnets of the default bridge, IPv4 first. It keeps the saved IPv4 subnet unless
// the configuration names another one and no container is on the bridge.
func (k *Kernel) chooseSubnets() ([]netip.Prefix, error) {
	var saved bridgeSubnets
	data, err := os.ReadFile(k.subnetFile())
	switch {
	case err == nil:
		if err := json.Unmarshal(data, &saved); err != nil || !saved.Subnet.Addr().Is4() {
			k.cfg.Log.Warn("rewriting unreadable file", "file", k.subnetFile())
			saved = bridgeSubnets{}
		}
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	}

	chosen := bridgeSubnets{Subnet: saved.Subnet.Masked()}
	configured := k.cfg.Subnet.Masked()
	if configured.IsValid() && chosen.Subnet.IsValid() && chosen.Subnet != configured {
		switch idle, err := k.removeIdleBridge(); {
		case err != nil:
			return nil, err
		case idle:
			chosen.Subnet = netip.Prefix{}
		default:
			k.cfg.Log.Warn("the bridge keeps its subnet while containers are on it",
				"subnet", chosen.Subnet, "wanted", configured)
		}
	}

	if !chosen.Subnet.IsValid() {
		chosen.Subnet, err = k.findSubnet()
		if err != nil {
			return nil, err
		}
	}

	if k.cfg.IPv6 {
		chosen.Subnet6 = k.cfg.Subnet6.Masked()
		if !chosen.Subnet6.IsValid() {
			chosen.Subnet6 = saved.Subnet6.Masked()
		}

		if !chosen.Subnet6.IsValid() {
			used, err := k.Routed()
			if err != nil {
				return nil, err
			}

			for p := range local.Subnets6(k.cfg.HostID) {
				chosen.Subnet6 = p
				if !slices.ContainsFunc(used, p.Overlaps) {
					break
				}
			}
		}
	}

	out := []netip.Prefix{chosen.Subnet}
	if chosen.Subnet6.IsValid() {
		out = append(out, chosen.Subnet6)
	}

	if chosen == saved {
		return out, nil
	}

	return out, writeJSON(k.subnetFile(), chosen)
}

// removeIdleBridge removes the default bridge unless containers are attached. It reports whether the bridge is gone.
func (k *Kernel) removeIdleBridge() (bool, error) {
	br, err := k.nl.LinkByName(k.cfg.BridgeName)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("find the bridge %s: %w", k.cfg.BridgeName, err)
	}

	links, err := k.nl.LinkList()
	if err != nil {
		return false, fmt.Errorf("list interfaces: %w", err)
	}
	if slices.ContainsFunc(links, func(l netlink.Link) bool { return l.Attrs().MasterIndex == br.Attrs().Index }) {
		return false, nil
	}
	if err := k.nl.LinkDel(br); err != nil {
		return false, fmt.Errorf("remove the bridge %s: %w", k.cfg.BridgeName, err)
	}

	return true, nil
}

// findSubnet returns an IPv4 subnet for the default bridge: the one it already has, else the configured one if it is
// free, else the first free one in the address pools.
func (k *Kernel) findSubnet() (netip.Prefix, error) {
	if l, err := k.nl.LinkByName(k.cfg.BridgeName); err == nil {
		if addrs, err := k.nl.AddrList(l, netlink.FAMILY_V4); err == nil && len(addrs) > 0 {
			return prefixOf(addrs[0].IPNet).Masked(), nil
		}
	}

	used, err := k.Routed()
	if err != nil {
		return netip.Prefix{}, err
	}

	if configured := k.cfg.Subnet.Masked(); configured.IsValid() {
		if !slices.ContainsFunc(used, configured.Overlaps) {
			return configured, nil
		}

		k.cfg.Log.Warn("the configured bridge subnet is in use on the host; choosing another", "wanted", configured)
	}

	var first, last netip.Prefix
	for candidate := range local.Subnets(k.cfg.Pools) {
		if !slices.ContainsFunc(used, candidate.Overlaps) {
			return candidate, nil
		}

		last = candidate
		if !first.IsValid() {
			first = candidate
		}
	}

	return netip.Prefix{}, fmt.Errorf("no free subnet for the bridge %s: all of %s to %s are in use on the host",
		k.cfg.BridgeName, first, last)
}

// Routed returns the prefixes that automatic subnet allocation must avoid: the host's on-link subnets and its DNS
// servers. Routes through a gateway do not count, because large private networks and VPNs route all of 10.0.0.0/8, or
// both halves of the Internet, whether or not the addresses are in use.
func (k *Kernel) Routed() ([]netip.Prefix, error) {
	var used []netip.Prefix
	for _, s := range dns.HostServers(k.cfg.ResolvConf) {
		if a := s.Addr().Unmap().WithZone(""); !a.IsLoopback() {
			used = append(used, netip.PrefixFrom(a, a.BitLen()))
		}
	}

	for _, f := range network.Families {
		addrs, err := k.nl.AddrList(nil, int(f))
		if err != nil {
			return nil, fmt.Errorf("list addresses: %w", err)
		}

		routes, err := k.nl.RouteList(nil, int(f))
		if err != nil {
			return nil, fmt.Errorf("list routes: %w", err)
		}

		for _, a := range addrs {
			used = append(used, prefixOf(a.IPNet))
		}

		for _, r := range routes {
			onLink := r.Gw == nil && r.Via == nil && len(r.MultiPath) == 0
			ours := r.Protocol == routeProtocol // routes to tasks; callers know those subnets already
			if onLink && !ours && !isDefaultRoute(&r) && prefixOf(r.Dst).Bits() > 1 {
				used = append(used, prefixOf(r.Dst))
			}
		}
	}

	return used, nil
}

// ensureHost sets up the bridges of all local networks and enables IPv4 forwarding.
func (k *Kernel) ensureHost() error {
	for _, n := range k.sandboxes.bridgeNetworks() {
		if err := k.ensureBridge(n); err != nil {
			return err
		}
	}

	return k.host.Do(func() error {
		changed, err := setSysctl("net/ipv4/ip_forward", "1")
		if err != nil {
			return fmt.Errorf("containers need the host to forward packets: %w", err)
		}

		if changed {
			k.recordChange("net.ipv4.ip_forward")
			k.cfg.Log.Info("net.ipv4.ip_forward was 0 and is now 1: containers need the host to forward their packets")
		}

		return nil
	})
}

// ensureBridge creates or repairs the bridge of a local network, with its sysctls, addresses and routes.
func (k *Kernel) ensureBridge(n local.Network) error {
	var addrs []netip.Prefix
	for _, f := range network.Families {
		if n.HostIsGateway(f) {
			addrs = append(addrs, n.WithPrefixLen(n.Gateway(f)))
		}
	}

	first := cmp.Or(n.Gateway(network.IPv4), n.Gateway(network.IPv6))
	if n.HasFamily(network.IPv6) {
		if err := k.ensureIPv6Forwarding(); err != nil {
			return err
		}
	}

	ipv6 := n.HasFamily(network.IPv6)
	if n.Name == local.Bridge && k.ipv6 {
		ipv6 = true
		addrs = append(addrs, linkLocalGateway)
	}

	l, err := k.ensureLink(&netlink.Bridge{
		LinkAttrs: netlink.LinkAttrs{
			Name:         n.BridgeName(),
			MTU:          bridgeMTU(n),
			HardwareAddr: network.MAC(first),
			TxQLen:       -1,
		},
		MulticastSnooping: new(bool),
	})
	if err != nil {
		return err
	}
	if err := k.ensureSysctls(l.Attrs().Name, ipv6); err != nil {
		return err
	}
	if err := k.ensureAddrs(l, addrs...); err != nil {
		return err
	}
	if err := k.ensureUp(l); err != nil {
		return err
	}

	for _, a := range addrs {
		if err := k.ensureConnectedRoute(l, a); err != nil {
			return err
		}
	}

	return nil
}

// bridgeMTU returns the MTU of n's bridge. Container interfaces may have a smaller one.
func bridgeMTU(n local.Network) int { return cmp.Or(n.MTU(), maxMTU) }

// ensureIPv6Forwarding enables IPv6 forwarding. A forwarding host ignores router advertisements unless accept_ra is
// 2, so interfaces that accept them are switched to 2 first. Otherwise the host could lose its default route.
func (k *Kernel) ensureIPv6Forwarding() error {
	const all = "net/ipv6/conf/all/forwarding"
	return k.host.Do(func() error {
		forwarding, err := os.ReadFile(filepath.Join("/proc/sys", all))
		if errors.Is(err, fs.ErrNotExist) {
			return errdefs.ErrNotImplemented.WithMessage(
				"a network needs IPv6, but the kernel of this host has none: " +
					"remove the network, or boot without ipv6.disable=1")
		}
		if err != nil || string(forwarding) != "0\n" {
			return err
		}

		acceptRAFiles, err := filepath.Glob("/proc/sys/net/ipv6/conf/*/accept_ra")
		if err != nil {
			return err
		}

		for _, file := range acceptRAFiles {
			if v, err := os.ReadFile(file); err == nil && string(v) == "1\n" {
				if err := os.WriteFile(file, []byte("2"), 0o644); err != nil {
					return err
				}
			}
		}

		if _, err := setSysctl(all, "1"); err != nil {
			return fmt.Errorf("containers need the host to forward IPv6 packets: %w", err)
		}

		k.recordChange("net.ipv6.conf.all.forwarding")
		k.cfg.Log.Info(
			"net.ipv6.conf.all.forwarding was 0 and is now 1: containers need the host to forward their packets")
		return nil
	})
}

// ipv6Sysctls enable IPv6 on an interface, and must be applied in order. The interface ignores router advertisements.
// It also skips duplicate address detection, which would block neighbor discovery for a second.
var ipv6Sysctls = [][2]string{
	{"ipv6/%s/accept_ra", "0"},
	{"ipv6/%s/accept_dad", "0"},
	{"ipv6/%s/addr_gen_mode", "0"},
	{"ipv6/%s/disable_ipv6", "0"},
}

// meshIPv6Sysctls are for interfaces that need IPv6 only for the routing mesh. They generate no link-local address.
var meshIPv6Sysctls = [][2]string{
	{"ipv6/%s/accept_ra", "0"},
	{"ipv6/%s/accept_dad", "0"},
	{"ipv6/%s/addr_gen_mode", "1"},
	{"ipv6/%s/disable_ipv6", "0"},
}

// ensureSysctls configures one of our host interfaces to route replies to 127.0.0.1 and to allow asymmetric paths,
// and turns its IPv6 on or off.
func (k *Kernel) ensureSysctls(dev string, ipv6 bool) error {
	return k.host.Do(func() error {
		// The kernel uses the larger rp_filter of "all" and the interface. Loose mode (2) requires some route to the
		// source. Off (0) is better where "all" permits it, because this node may have no route to a client that came
		// through another node.
		rpFilter := "2"
		if all, err := os.ReadFile("/proc/sys/net/ipv4/conf/all/rp_filter"); err == nil && string(all) == "0\n" {
			rpFilter = "0"
		}

		settings := [][2]string{
			{"ipv4/%s/route_localnet", "1"},
			{"ipv4/%s/rp_filter", rpFilter},
			{"ipv4/%s/send_redirects", "0"},
		}
		if ipv6 {
			extra := ipv6Sysctls
			if dev == k.cfg.BridgeName || dev == k.cfg.TunnelName { // the bridge uses linkLocalGateway instead
				extra = meshIPv6Sysctls
			}

			settings = append(settings, extra...)
		} else {
			settings = append(settings, [2]string{"ipv6/%s/disable_ipv6", "1"})
		}

		for _, s := range settings {
			name := fmt.Sprintf("net/"+s[0], "conf/"+dev)
			changed, err := setSysctl(name, s[1])
			if errors.Is(err, fs.ErrNotExist) { // a kernel without IPv6
				continue
			}
			if err != nil {
				return err
			}

			if changed {
				k.recordChange("%s", name)
			}
		}

		return nil
	})
}

// ensureLink creates the host interface want if it is missing, corrects its MAC address and MTU, and returns it.
func (k *Kernel) ensureLink(want netlink.Link) (netlink.Link, error) {
	a := want.Attrs()
	l, err := k.nl.LinkByName(a.Name)
	if isLinkNotFound(err) {
		k.recordChange("interface %s", a.Name)
		if err := k.nl.LinkAdd(want); err != nil {
			return nil, fmt.Errorf("create interface %s: %w", a.Name, err)
		}

		l, err = k.nl.LinkByName(a.Name)
	}
	if err != nil {
		return nil, fmt.Errorf("interface %s: %w", a.Name, err)
	}
	if l.Type() != want.Type() {
		return nil, fmt.Errorf("interface %s is of type %s, not %s: remove or rename it", a.Name, l.Type(), want.Type())
	}

	if l.Attrs().HardwareAddr.String() != a.HardwareAddr.String() {
		k.recordChange("MAC address of %s", a.Name)
		if err := k.nl.LinkSetHardwareAddr(l, a.HardwareAddr); err != nil {
			return nil, fmt.Errorf("set MAC address of %s: %w", a.Name, err)
		}
	}

	if l.Attrs().MTU != a.MTU {
		k.recordChange("MTU of %s", a.Name)
		if err := k.nl.LinkSetMTU(l, a.MTU); err != nil {
			return nil, fmt.Errorf("set MTU of %s to %d: %w", a.Name, a.MTU, err)
		}
	}

	return l, nil
}

// ensureAddrs gives l the addresses addrs and removes all others, except IPv6 link-local ones.
func (k *Kernel) ensureAddrs(l netlink.Link, addrs ...netip.Prefix) error {
	present := map[netip.Prefix]bool{}
	for _, f := range network.Families {
		have, err := k.nl.AddrList(l, int(f))
		if err != nil {
			return err
		}

		for _, a := range have {
			p := prefixOf(a.IPNet)
			present[p] = true
			if slices.Contains(addrs, p) || f == network.IPv6 && p.Addr().IsLinkLocalUnicast() {
				continue
			}

			k.recordChange("address %s of %s", p, l.Attrs().Name)
			if err := k.nl.AddrDel(l, &a); err != nil {
				return fmt.Errorf("remove address %s of %s: %w", p, l.Attrs().Name, err)
			}
		}
	}

	for _, p := range addrs {
		if present[p] {
			continue
		}

		k.recordChange("address %s of %s", p, l.Attrs().Name)
		if err := k.nl.AddrReplace(l, netlinkAddr(p)); err != nil {
			return fmt.Errorf("give %s the address %s: %w", l.Attrs().Name, p, err)
		}
	}

	return nil
}

// netlinkAddr converts p to a netlink address that is usable at once. It skips IPv6 duplicate address detection,
// which takes a second; our address allocation already rules out duplicates.
func netlinkAddr(p netip.Prefix) *netlink.Addr {
	a := &netlink.Addr{IPNet: ipNet(p)}
	if p.Addr().Is6() {
		a.Flags = unix.IFA_F_NODAD
	}
	return a
}

func (k *Kernel) ensureUp(l netlink.Link) error {
	if l.Attrs().Flags&net.FlagUp != 0 {
		return nil
	}
	k.recordChange("state of %s", l.Attrs().Name)
	return k.nl.LinkSetUp(l)
}

// ensureConnectedRoute restores the host's route to a bridge's subnet if it is missing.
func (k *Kernel) ensureConnectedRoute(l netlink.Link, addr netip.Prefix) error {
	have, err := k.nl.RouteListFiltered(int(network.FamilyOf(addr.Addr())), &netlink.Route{
		LinkIndex: l.Attrs().Index,
		Dst:       ipNet(addr.Masked()),
	}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_DST)
	if err != nil {
		return fmt.Errorf("list routes: %w", err)
	}
	if len(have) > 0 {
		return nil
	}

	k.recordChange("route %s", addr.Masked())
	return addConnectedRoute(k.nl, l, addr)
}

// removeLink removes a host interface if it exists.
func (k *Kernel) removeLink(name string) error {
	l, err := k.nl.LinkByName(name)
	if isLinkNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}

	k.recordChange("interface %s", name)
	return k.nl.LinkDel(l)
}

func isLinkNotFound(err error) bool {
	var nf netlink.LinkNotFoundError
	return errors.As(err, &nf)
}

// firstAddr returns the first host address of subnet, which is the default gateway.
func firstAddr(subnet netip.Prefix) netip.Addr { return subnet.Addr().Next() }

func prefixOf(n *net.IPNet) netip.Prefix {
	a, _ := netip.AddrFromSlice(n.IP)
	ones, _ := n.Mask.Size()
	return netip.PrefixFrom(a.Unmap(), ones)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// singleIPNet returns a as a /32 or /128 network.
func singleIPNet(a netip.Addr) *net.IPNet { return ipNet(netip.PrefixFrom(a, a.BitLen())) }

// writeJSON replaces the file atomically, so that a crash leaves either the old or the new content.
func writeJSON(path string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}

	tmp := path + ".tmp"
	if err := os.WriteFile(tmp, data, 0o600); err != nil {
		return err
	}

	return os.Rename(tmp, path)
}

package overlay

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/vishvananda/netlink"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dns"
	"shoal.dev/shoal/internal/network/local"
)

// maxMTU is the default MTU of container interfaces, in bytes. A smaller MTU on the host's uplink lowers it.
const maxMTU = 1500

const subnetFormat = durable.Format(1)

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
	err := subnetFormat.Read(k.subnetFile(), &saved)
	if err == nil && !saved.Subnet.Addr().Is4() {
		err = fmt.Errorf("%s is damaged: it has no IPv4 subnet", k.subnetFile())
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.cfg.OnDamage.Report(err, "the subnet of the default bridge was chosen again", "")
		saved = bridgeSubnets{}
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
			used, err := k.HostPrefixes()
			if err != nil {
				return nil, err
			}

			for p := range local.Subnets6(k.cfg.Pools, k.cfg.HostID) {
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

	return out, subnetFormat.Write(k.subnetFile(), chosen)
}

// removeIdleBridge removes the default bridge unless containers are attached. It reports whether the bridge is gone.
func (k *Kernel) removeIdleBridge() (bool, error) {
	br, err := k.nl.LinkByName(k.cfg.BridgeName)
	if isLinkNotFound(err) {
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

	used, err := k.HostPrefixes()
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

// HostPrefixes returns the prefixes that automatic subnet allocation must avoid: the host's on-link subnets and its DNS
// servers. Routes through a gateway do not count, because large private networks and VPNs route all of 10.0.0.0/8, or
// both halves of the Internet, whether or not the addresses are in use.
func (k *Kernel) HostPrefixes() ([]netip.Prefix, error) {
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

		routes, err := k.nl.RouteList(int(f))
		if err != nil {
			return nil, fmt.Errorf("list routes: %w", err)
		}

		for _, a := range addrs {
			used = append(used, prefixOf(a.IPNet))
		}

		for _, r := range routes {
			if isOnLink(&r) && leadsToOtherNetwork(&r) {
				used = append(used, prefixOf(r.Dst))
			}
		}
	}

	return used, nil
}

// GatewayRoutes returns the networks that the host reaches through a gateway, apart from its default routes.
func (k *Kernel) GatewayRoutes() (routed []netip.Prefix, err error) {
	routes, err := k.nl.RouteList(netlink.FAMILY_V4)
	if err != nil {
		return nil, fmt.Errorf("list routes: %w", err)
	}

	for _, r := range routes {
		if !isOnLink(&r) && leadsToOtherNetwork(&r) {
			routed = append(routed, prefixOf(r.Dst))
		}
	}
	return routed, nil
}

func isOnLink(r *netlink.Route) bool { return r.Gw == nil && r.Via == nil && len(r.MultiPath) == 0 }

// leadsToOtherNetwork excludes our routes to tasks, and the routes to all or half of the Internet.
func leadsToOtherNetwork(r *netlink.Route) bool {
	return r.Protocol != routeProtocol && !isDefaultRoute(r) && prefixOf(r.Dst).Bits() > 1
}

// ensureHost sets up the bridges of all local networks and enables IPv4 forwarding. Of the bridges, only the default
// one can fail it, because the routing mesh depends on that.
func (k *Kernel) ensureHost() error {
	for _, n := range k.sandboxes.bridgeNetworks() {
		if n.Name != local.Bridge {
			k.attempt(failureKey{object: n.ID}, "set up network "+n.Name, func() error { return k.ensureBridge(n) })
		} else if err := k.ensureBridge(n); err != nil {
			return err
		}
	}

	return k.host.Do(func() error {
		k.noteForwarding(network.IPv4)
		changed, err := setSysctl(forwardingSwitches[network.IPv4], "1")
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

	gateway := cmp.Or(n.Gateway(network.IPv4), n.Gateway(network.IPv6))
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
			HardwareAddr: network.MAC(gateway),
			TxQLen:       -1,
		},
		MulticastSnooping: new(bool), // off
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

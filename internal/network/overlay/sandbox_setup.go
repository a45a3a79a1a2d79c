package overlay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/dnsprocess"
	"shoal.dev/shoal/internal/network/netns"
)

// ensureSandbox creates or repairs sb's namespace, interfaces, VIPs, routes and DNS. The caller must hold sb.mu.
func (set *sandboxSet) ensureSandbox(sb *sandbox) error {
	path := set.netnsPath(sb)
	isNew := !netns.Exists(path)
	if isNew {
		if err := netns.Create(path, initSandboxNamespace); err != nil {
			return err
		}

		sb.rulesBaseline.Invalidate()
		sb.stopWatchingCalls()
		sb.closeRules()
	}

	ns, err := netns.Open(path)
	if err != nil {
		return err
	}
	defer ns.Close()

	if err := sb.invalidateDriftedRules(ns); err != nil {
		return err
	}

	if isNew {
		sb.dnsFlowsStale = false // it has no flows, and the search for them costs as much as the rest of a start
	}

	nl, err := ns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer nl.Close()

	for _, name := range sb.staleHostLinks {
		if l, err := set.nl.LinkByName(name); err == nil {
			if err := set.nl.LinkDel(l); err != nil {
				return fmt.Errorf("remove interface %s: %w", name, err)
			}
		}
	}
	sb.staleHostLinks = nil

	for _, name := range sb.staleSandboxLinks {
		if l, err := nl.LinkByName(name); err == nil {
			if err := nl.LinkDel(l); err != nil {
				return fmt.Errorf("remove interface %s: %w", name, err)
			}
		}
	}
	sb.staleSandboxLinks = nil

	for _, ep := range sb.Endpoints {
		if err := set.ensureEndpoint(sb, ep, ns, nl); err != nil {
			return fmt.Errorf("network %s: %w", ep.net.Name, err)
		}
		if err := ep.applySysctls(ns); err != nil {
			return err
		}
	}
	sb.addrsChanged = false

	if err := set.applyVIPs(sb); err != nil {
		return err
	}
	if err := set.ensureDefaultRoutes(sb, nl); err != nil {
		return err
	}

	return set.ensureDNS(sb)
}

// ensureEndpoint creates or repairs the interface of one endpoint. ns and nl refer to the sandbox's namespace.
func (set *sandboxSet) ensureEndpoint(sb *sandbox, ep *endpoint, ns *netns.Namespace, nl *netns.Handle) error {
	if ep.net.IsOverlay() {
		return set.ensureOverlayEndpoint(sb, ep, ns, nl)
	}

	iface, err := nl.LinkByName(ep.Interface)
	if err == nil && set.isStrayVeth(ep, iface) {
		if err := nl.LinkDel(iface); err != nil {
			return fmt.Errorf("remove interface %s: %w", ep.Interface, err)
		}

		iface, err = nl.LinkByName(ep.Interface)
	}

	if isLinkNotFound(err) {
		if ep.net.IsBridge() {
			err = set.createVeth(ep, ns)
		} else {
			err = set.createSubinterface(ep, ns, nl)
		}

		if err == nil {
			iface, err = nl.LinkByName(ep.Interface)
		}
	}
	if err != nil {
		return err
	}

	if ep.net.IsBridge() {
		if err := set.ensureBridgePort(sb, ep); err != nil {
			return err
		}
	}

	return set.configureInterface(sb, ep, ns, nl, iface)
}

// isStrayVeth reports whether iface is a veth that does not lead to ep's bridge port, such as that of an endpoint
// whose record was lost.
func (set *sandboxSet) isStrayVeth(ep *endpoint, iface netlink.Link) bool {
	if _, isVeth := iface.(*netlink.Veth); !isVeth || !ep.net.IsBridge() {
		return false
	}

	_, err := set.nl.LinkByName(ep.BridgePort)
	return isLinkNotFound(err)
}

// initSandboxNamespace runs inside a new sandbox. It brings up the loopback interface and disables IPv6 on future
// interfaces; configureInterface enables it where needed.
func initSandboxNamespace() error {
	if _, err := setSysctl("net/ipv6/conf/default/disable_ipv6", "1"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	h, err := netns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer h.Close()

	lo, err := h.LinkByName("lo")
	if err != nil {
		return err
	}

	return h.LinkSetUp(lo)
}

// createVeth creates the veth pair between a sandbox and the host.
func (set *sandboxSet) createVeth(ep *endpoint, ns *netns.Namespace) error {
	if old, err := set.nl.LinkByName(ep.BridgePort); err == nil { // its peer is no longer in the sandbox
		if err := set.nl.LinkDel(old); err != nil {
			return err
		}
	}

	mtu := ep.net.MTU()
	if mtu == 0 {
		mtu = set.defaultMTU()
	}

	return set.nl.LinkAdd(ep.veth(ns, mtu))
}

// defaultMTU returns the MTU of the host's default route, capped at maxMTU.
func (set *sandboxSet) defaultMTU() int {
	routes, err := set.nl.RouteList(netlink.FAMILY_V4)
	if err != nil {
		return maxMTU
	}

	for _, r := range routes {
		if !isDefaultRoute(&r) {
			continue
		}
		if l, err := set.nl.LinkByIndex(r.LinkIndex); err == nil {
			return min(l.Attrs().MTU, maxMTU)
		}
	}

	return maxMTU
}

// ensureBridgePort attaches the host end of ep's veth to its bridge and brings it up.
func (set *sandboxSet) ensureBridgePort(sb *sandbox, ep *endpoint) error {
	bridge, err := set.nl.LinkByName(ep.net.BridgeName())
	if err != nil {
		return fmt.Errorf("bridge %s: %w", ep.net.BridgeName(), err)
	}

	port, err := set.nl.LinkByName(ep.BridgePort)
	if err != nil {
		return fmt.Errorf("interface %s: %w", ep.BridgePort, err)
	}

	if err := set.ensureFrameFilters(sb, ep, bridge, port); err != nil {
		return err
	}

	if port.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := set.nl.LinkSetIP6AddrGenMode(port, 1); err != nil { // IN6_ADDR_GEN_MODE_NONE: ports need no address
			set.cfg.Log.Debug("cannot disable IPv6 address generation", "interface", ep.BridgePort, "error", err)
		}

		if err := set.nl.LinkSetMaster(port, bridge); err != nil {
			return err
		}

		// With net.bridge.bridge-nf-call-iptables, which is often on, a packet that is load-balanced back to its
		// sender must leave by the port where it arrived.
		if err := set.nl.LinkSetHairpin(port, true); err != nil {
			return fmt.Errorf("hairpin mode of %s: %w", ep.BridgePort, err)
		}

		if !ep.net.ICC() {
			if err := set.nl.LinkSetIsolated(port, true); err != nil {
				return fmt.Errorf("isolation of %s: %w", ep.BridgePort, err)
			}
		}
	}

	if port.Attrs().Flags&net.FlagUp == 0 {
		if err := set.nl.LinkSetUp(port); err != nil {
			return err
		}
	}

	if ep != sb.bridgeEndpoint() {
		return nil
	}

	// Set static neighbors, because the cache may still point to the container that had the address before.
	for _, a := range sb.meshAddrs() {
		if err := set.nl.NeighSet(meshNeighbor(bridge, a, ep)); err != nil {
			return err
		}
	}

	return nil
}

func meshNeighbor(bridge netlink.Link, a netip.Addr, bridgeEP *endpoint) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex:    bridge.Attrs().Index,
		Family:       int(network.FamilyOf(a)),
		State:        netlink.NUD_PERMANENT,
		IP:           a.AsSlice(),
		HardwareAddr: net.HardwareAddr(bridgeEP.MAC),
	}
}

// removeMeshNeighbors deletes the static neighbors of sb's mesh addresses, unless another container has taken over.
func (set *sandboxSet) removeMeshNeighbors(sb *sandbox) {
	addrs := sb.meshAddrs()
	if len(addrs) == 0 {
		return
	}

	bridge, err := set.nl.LinkByName(set.cfg.BridgeName)
	if err != nil {
		return
	}

	all, err := permanentNeighbors(set.nl, bridge.Attrs().Index, set.families)
	if err != nil {
		return
	}

	for _, a := range addrs {
		if want := meshNeighbor(bridge, a, sb.bridgeEndpoint()); all[a] == want.HardwareAddr.String() {
			_ = set.nl.NeighDel(want)
		}
	}
}

// configureInterface sets the addresses and on-link routes of ep's interface in the sandbox, and brings it up.
func (set *sandboxSet) configureInterface(
	sb *sandbox,
	ep *endpoint,
	ns *netns.Namespace,
	nl *netns.Handle,
	iface netlink.Link,
) error {
	switch {
	case ep.hasIPv6():
		if err := setIPv6Sysctls(ns, ep.Interface, ipv6Sysctls); err != nil {
			return err
		}
	case sb.Ingress6.IsValid() && ep == sb.bridgeEndpoint():
		if err := setIPv6Sysctls(ns, ep.Interface, meshIPv6Sysctls); err != nil {
			return err
		}
	case sb.addrsChanged:
		err := setIPv6Sysctls(ns, ep.Interface, [][2]string{{"ipv6/%s/disable_ipv6", "1"}})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	addrs := append(ep.prefixes(), ep.linkLocalPrefixes()...) // the first in each family is the default source
	if ep == sb.bridgeEndpoint() {
		for _, a := range sb.meshAddrs() {
			addrs = append(addrs, prefixOf(singleIPNet(a)))
		}
	}

	for _, f := range sb.families() {
		have, err := nl.AddrList(iface, int(f))
		if err != nil {
			return err
		}

		for _, a := range have {
			prefix := prefixOf(a.IPNet)
			linkLocal := f == network.IPv6 && prefix.Addr().IsLinkLocalUnicast()
			if !slices.Contains(addrs, prefix) && !linkLocal {
				if err := nl.AddrDel(iface, &a); err != nil {
					return err
				}
			}
		}
	}

	for _, a := range addrs {
		if err := nl.AddrReplace(iface, netlinkAddr(a)); err != nil {
			return fmt.Errorf("address %s: %w", a.Addr(), err)
		}
	}

	if err := nl.LinkSetUp(iface); err != nil {
		return err
	}

	for _, a := range ep.prefixes() {
		if err := addConnectedRoute(nl, iface, a); err != nil {
			return err
		}

		for _, s := range ep.otherSubnets(a.Addr()) {
			if err := addOnLinkRoute(nl, iface, a.Addr(), s); err != nil {
				return err
			}
		}
	}

	return nil
}

// ensureDefaultRoutes sets the sandbox's default route in each family, or deletes it if there is no gateway.
func (set *sandboxSet) ensureDefaultRoutes(sb *sandbox, nl *netns.Handle) error {
	for _, f := range network.Families {
		if err := set.ensureDefaultRoute(f, sb, nl); err != nil {
			return err
		}
	}
	return nil
}

func (set *sandboxSet) ensureDefaultRoute(f network.Family, sb *sandbox, nl *netns.Handle) error {
	ep, gw := sb.defaultRoute(f)
	if ep == nil {
		all, err := nl.RouteListFiltered(int(f), &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
		if err != nil {
			return fmt.Errorf("list routes: %w", err)
		}

		for _, r := range all {
			if isDefaultRoute(&r) {
				if err := nl.RouteDel(&r); err != nil && !isGone(err) {
					return fmt.Errorf("remove default route: %w", err)
				}
			}
		}

		return nil
	}

	iface, err := nl.LinkByName(ep.Interface)
	if err != nil {
		return err
	}

	// An unbound UDP server replies from the route's source address. Its clients sent to the mesh address, so that
	// must be the source. The same goes for the route to the gateway, where the host's own requests come from.
	route := &netlink.Route{LinkIndex: iface.Attrs().Index, Gw: gw.AsSlice()}
	meshAddrs := sb.meshAddrs()
	i := slices.IndexFunc(meshAddrs, func(a netip.Addr) bool { return network.FamilyOf(a) == f })
	if i >= 0 && ep == sb.bridgeEndpoint() {
		route.Src = meshAddrs[i].AsSlice()
		if gw != linkLocalGateway.Addr() { // the host never sends requests from that address
			toGateway := &netlink.Route{
				LinkIndex: iface.Attrs().Index,
				Dst:       singleIPNet(gw),
				Scope:     netlink.SCOPE_LINK,
				Src:       route.Src,
			}
			if err := nl.RouteReplace(toGateway); err != nil {
				return fmt.Errorf("route to %s: %w", gw, err)
			}
		}
	}

	if err := nl.RouteReplace(route); err != nil {
		return fmt.Errorf("default route: %w", err)
	}

	return nil
}

// removeSandbox deletes sb's namespace and file, and releases its addresses and ports. The caller must hold sb.mu.
func (set *sandboxSet) removeSandbox(sb *sandbox) error {
	if !set.isCurrent(sb) { // already detached
		return nil
	}

	for _, ep := range sb.Endpoints {
		if err := set.unplug(sb, ep); err != nil && !isLinkNotFound(err) && !isGone(err) {
			set.cfg.Log.Warn("cannot disconnect a stopped container", "container", sb.ID, "error", err)
		}
	}

	set.removeMeshNeighbors(sb)
	sb.stopWatchingCalls()
	sb.closeRules()
	set.removeDNS(sb) // its sockets would keep the namespace alive
	defer set.dns.Flush()

	if err := netns.Remove(set.netnsPath(sb)); err != nil {
		return err
	}
	if err := durable.Remove(set.file(sb.ID)); err != nil {
		return err
	}

	set.mu.Lock()
	defer set.mu.Unlock()

	delete(set.byID, sb.ID)
	for _, ep := range sb.Endpoints {
		set.networks.Leave(ep.NetworkID, ep.ID)
	}

	set.ports.Release(sb.ID)
	set.rebuildDNSLocked()
	return nil
}

// unplug cuts an endpoint off its network. Its addresses may be reused at once, while open sockets or another container
// keep the old namespace alive. That would refuse the connections to the next container with the address.
func (set *sandboxSet) unplug(sb *sandbox, ep *endpoint) error {
	if !netns.Exists(set.netnsPath(sb)) {
		return nil
	}

	if ep.net.IsOverlay() {
		seg := set.segments.get(ep.NetworkID)
		if seg == nil {
			return nil
		}

		port, err := seg.nl.LinkByName(ep.BridgePort)
		if err != nil {
			return err
		}
		return seg.nl.LinkSetDown(port)
	}

	if ep.net.IsBridge() {
		port, err := set.nl.LinkByName(ep.BridgePort)
		if err != nil {
			return err
		}

		return set.nl.LinkSetDown(port) // much faster than deleting it
	}

	return set.changeInterface(sb, ep, (*netns.Handle).LinkDel)
}

// changeInterface calls do with an endpoint's interface in the sandbox, and a handle in that namespace.
func (set *sandboxSet) changeInterface(sb *sandbox, ep *endpoint, do func(*netns.Handle, netlink.Link) error) error {
	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	nl, err := ns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer nl.Close()

	iface, err := nl.LinkByName(ep.Interface)
	if err != nil {
		return err
	}

	return do(nl, iface)
}

// removeAll removes all sandboxes with their interfaces, and rejects new ones.
func (set *sandboxSet) removeAll() error {
	set.mu.Lock()
	set.closed = true
	set.mu.Unlock()

	var errs []error
	for _, sb := range set.all() {
		sb.mu.Lock()
		for _, ep := range sb.Endpoints {
			if l, err := set.nl.LinkByName(ep.BridgePort); err == nil {
				errs = append(errs, set.nl.LinkDel(l))
			}
		}

		errs = append(errs, set.removeSandbox(sb))
		sb.mu.Unlock()
	}

	set.dns.Close()
	errs = append(errs, dnsprocess.Stop(dnsSocket(set.cfg)))
	return errors.Join(append(errs, os.RemoveAll(set.dir()))...)
}

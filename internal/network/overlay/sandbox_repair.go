package overlay

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/ruleset"
	"shoal.dev/shoal/internal/network/virtual"
)

// sandboxTables lists our nftables tables in a sandbox. Set elements are not checked for drift: there can be a
// thousand per container, and only the container itself would change them.
func sandboxTables() []ruleset.Table {
	return append(virtual.Tables(), dnsTable)
}

// invalidateDriftedRules makes the next applyVIPs and ensureDNS rewrite their rules if another program has changed
// them. The caller must hold sb.mu.
func (sb *sandbox) invalidateDriftedRules(ns *netns.Namespace) error {
	return ns.Do(func() error {
		ok, err := sb.rulesBaseline.Intact(sandboxTables())
		if err != nil || ok {
			return err
		}

		sb.vipsApplied, sb.dnsRedirected = false, false
		sb.dnsFlowsStale = true
		return sb.rulesBaseline.Record()
	})
}

// repairNamespace restores the interfaces, addresses, routes and rules that are missing inside a sandbox. Extra ones
// are not drift, since a container with NET_ADMIN may add its own. The caller must hold sb.mu.
func (set *sandboxSet) repairNamespace(sb *sandbox, record recordFunc) error {
	ns, err := netns.Open(set.netnsPath(sb))
	if err != nil {
		return err
	}
	defer ns.Close()

	var linksOK, rulesOK bool
	err = ns.Do(func() (err error) {
		linksOK, err = sb.linksIntact()
		if err != nil {
			return err
		}

		rulesOK, err = sb.rulesBaseline.Intact(sandboxTables())
		if err != nil || !rulesOK {
			return err
		}

		return sb.rulesBaseline.EnsureDigest(sandboxTables())
	})
	switch {
	case err != nil:
		return err
	case !linksOK:
		record("interfaces, addresses and routes of container %s", sb.ID)
		return set.ensureSandbox(sb)
	case !rulesOK:
		record("ruleset of container %s", sb.ID)
		return errors.Join(sb.invalidateDriftedRules(ns), set.applyVIPs(sb), set.ensureDNS(sb))
	}

	return nil
}

// linksIntact reports whether the calling thread's namespace has all of sb's interfaces, addresses and routes.
func (sb *sandbox) linksIntact() (bool, error) {
	h, err := netns.Netlink(unix.NETLINK_ROUTE)
	if err != nil {
		return false, err
	}
	defer h.Close()

	links, err := h.LinkList()
	if err != nil {
		return false, fmt.Errorf("list interfaces: %w", err)
	}

	up := map[string]int{}
	for _, l := range links {
		if l.Attrs().Flags&net.FlagUp != 0 {
			up[l.Attrs().Name] = l.Attrs().Index
		}
	}

	type linkPrefix struct {
		link   int
		prefix netip.Prefix
	}

	hasAddr, hasRoute := map[linkPrefix]bool{}, map[linkPrefix]bool{}
	for _, f := range sb.families() {
		addrs, err := h.AddrList(nil, int(f))
		if err != nil {
			return false, fmt.Errorf("list addresses: %w", err)
		}

		for _, a := range addrs {
			hasAddr[linkPrefix{a.LinkIndex, prefixOf(a.IPNet)}] = true
		}

		routes, err := h.RouteListFiltered(int(f), &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
		if err != nil {
			return false, fmt.Errorf("list routes: %w", err)
		}

		hasDefault := false // any default route will do; the container may have set its own
		for _, r := range routes {
			if isDefaultRoute(&r) {
				hasDefault = true
			} else {
				hasRoute[linkPrefix{r.LinkIndex, prefixOf(r.Dst)}] = true
			}
		}

		if ep, _ := sb.defaultRoute(f); !hasDefault && ep != nil {
			return false, nil
		}
	}

	for _, ep := range sb.Endpoints {
		for _, prefix := range ep.prefixes() {
			index := up[ep.Interface]
			if index == 0 || !hasAddr[linkPrefix{index, prefix}] {
				return false, nil
			}

			for _, s := range append(ep.otherSubnets(prefix.Addr()), prefix.Masked()) {
				if !hasRoute[linkPrefix{index, s}] {
					return false, nil
				}
			}
		}
	}

	for _, ep := range sb.Endpoints {
		for _, prefix := range ep.linkLocalPrefixes() {
			if !hasAddr[linkPrefix{up[ep.Interface], prefix}] {
				return false, nil
			}
		}
	}

	for _, a := range sb.meshAddrs() {
		bridgeEP := sb.bridgeEndpoint()
		index := up[bridgeEP.Interface]
		via, gw := sb.defaultRoute(network.FamilyOf(a))
		if !hasAddr[linkPrefix{index, prefixOf(singleIPNet(a))}] {
			return false, nil
		}

		needsGatewayRoute := via == bridgeEP && gw != linkLocalGateway.Addr()
		if needsGatewayRoute && !hasRoute[linkPrefix{index, prefixOf(singleIPNet(gw))}] {
			return false, nil
		}
	}

	return true, nil
}

// families returns IPv4, plus IPv6 if the sandbox has an IPv6 address.
func (sb *sandbox) families() []network.Family {
	out := []network.Family{network.IPv4}
	if sb.Ingress6.IsValid() || slices.ContainsFunc(sb.Endpoints, (*endpoint).hasIPv6) {
		out = append(out, network.IPv6)
	}
	return out
}

// hostLinks is a snapshot of the host's interfaces.
type hostLinks struct {
	index     map[string]int        // by interface name
	master    map[string]int        // index of the interface's bridge; 0 if the interface is down
	neighbors map[netip.Addr]string // static MAC addresses on the default bridge
}

func (set *sandboxSet) readHostLinks() (links hostLinks, err error) {
	list, err := set.nl.LinkList()
	if err != nil {
		return links, fmt.Errorf("list interfaces: %w", err)
	}

	links = hostLinks{index: make(map[string]int, len(list)), master: make(map[string]int, len(list))}
	for _, l := range list {
		links.index[l.Attrs().Name] = l.Attrs().Index
		if l.Attrs().Flags&net.FlagUp != 0 {
			links.master[l.Attrs().Name] = l.Attrs().MasterIndex
		}
	}

	links.neighbors, err = permanentNeighbors(set.nl, links.index[set.cfg.BridgeName], set.families)
	if err != nil {
		return links, err
	}

	return links, nil
}

// isAttached reports whether all of sb's bridge ports and mesh neighbors are in place.
func (links hostLinks) isAttached(sb *sandbox) bool {
	for _, ep := range sb.Endpoints {
		// applyOverlay checks overlay endpoints. Macvlan and ipvlan endpoints have nothing on the host.
		if ep.net.IsBridge() && links.master[ep.BridgePort] != links.index[ep.net.BridgeName()] {
			return false
		}
	}

	return !slices.ContainsFunc(sb.meshAddrs(), func(a netip.Addr) bool {
		return links.neighbors[a] != sb.bridgeEndpoint().MAC.String()
	})
}

// repairAll repairs every sandbox. The failure of a single sandbox goes to set.failures.
func (set *sandboxSet) repairAll(ctx context.Context, record recordFunc) error {
	links, err := set.readHostLinks()
	if err != nil {
		return err
	}

	for _, sb := range set.all() {
		if err := ctx.Err(); err != nil {
			return err
		}

		repair := func(record recordFunc) error { return set.repairSandbox(sb, &links, record) }
		set.failures.attempt(failureKey{object: sb.ID}, "repair the network of container "+sb.ID, record, repair)
	}

	return nil
}

// repairSandbox repairs one sandbox. It skips a sandbox without a namespace: the host has rebooted, and the engine
// will call Attach when the container starts.
func (set *sandboxSet) repairSandbox(sb *sandbox, links *hostLinks, record recordFunc) (err error) {
	sb.mu.Lock()
	defer sb.mu.Unlock()

	set.mu.Lock()
	current := set.byID[sb.ID] == sb // false if detached meanwhile
	if addr6 := set.meshAddr6(sb.Ingress, sb.Ingress6); current && addr6 != sb.Ingress6 {
		if sb.Ingress6.IsValid() {
			set.removeMeshNeighbors(sb)
		}

		sb.Ingress6 = addr6
		sb.addrsChanged = true
		if err := sandboxFormat.Write(set.file(sb.ID), sb); err != nil {
			set.mu.Unlock()
			return err
		}
	}
	set.mu.Unlock()

	if !current || !netns.Exists(set.netnsPath(sb)) {
		return nil
	}

	if !links.isAttached(sb) { // the sandbox may be newer than the snapshot
		*links, err = set.readHostLinks()
		if err != nil {
			return err
		}
	}

	dnsMissing := sb.needsDNS() && sb.dnsPorts == [2]uint16{}
	if sb.addrsChanged || dnsMissing || !links.isAttached(sb) {
		record("network of container %s", sb.ID)
		return set.ensureSandbox(sb)
	}

	return set.repairNamespace(sb, record)
}

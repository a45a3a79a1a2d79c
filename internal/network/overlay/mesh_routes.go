package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/balance"
)

// addMeshRoutes writes the neighbors, routes and reply path of want that are missing or different in have.
func (k *Kernel) addMeshRoutes(have, want *mesh) error {
	links := want.links
	for a, underlay := range want.peers {
		if old, ok := have.peers[a]; ok && old == underlay {
			continue
		}

		k.recordChange("neighbour %s", a)
		for _, n := range tunnelEntries(links.tunnel, a, nextHopMAC(a), underlay) {
			if err := k.nl.NeighSet(n); err != nil {
				return fmt.Errorf("tunnel to %s at %s: %w", a, underlay, err)
			}
		}
	}

	isSameMTU := have.links.routeMTU == links.routeMTU
	for p := range want.fallback {
		if have.fallback[p] && isSameMTU {
			continue
		}

		k.recordChange("route %s", p)
		if err := k.nl.RouteReplace(links.limit(fallbackRoute(p, links.tunnel))); err != nil {
			return fmt.Errorf("route to %s: %w", p, err)
		}
	}

	for a, hop := range want.routes {
		if old, ok := have.routes[a]; ok && old == hop && isSameMTU {
			continue
		}

		k.recordChange("route %s", a)
		if err := k.nl.RouteReplace(links.limit(taskRoute(links, a, hop))); err != nil {
			return fmt.Errorf("route to task address %s: %w", a, err)
		}
	}

	if have.replyPath && isSameMTU {
		return nil
	}

	k.recordChange("route for replies")
	for _, f := range want.families() {
		if err := k.ensureReplyPath(f, links); err != nil {
			return err
		}
	}

	return nil
}

// ensureReplyPath routes the replies that nftables has marked into the tunnel.
func (k *Kernel) ensureReplyPath(f network.Family, links meshLinks) error {
	hop := balance.AnycastHop(f)
	anycast := &netlink.Neigh{
		LinkIndex:    links.tunnel,
		Family:       int(f),
		State:        netlink.NUD_PERMANENT,
		IP:           hop.AsSlice(),
		HardwareAddr: balance.AnycastMAC(),
	}
	if err := k.nl.NeighSet(anycast); err != nil {
		return fmt.Errorf("neighbour %s: %w", hop, err)
	}
	if err := k.nl.RouteReplace(links.limit(replyRoute(f, links.tunnel))); err != nil {
		return fmt.Errorf("default route of table %d: %w", replyTable, err)
	}

	rules, err := k.listReplyRules(f)
	if err != nil {
		return err
	}

	// The right rule comes before the others go, so that replies always have one.
	if i := slices.IndexFunc(rules, k.isReplyRule); i >= 0 {
		rules = slices.Delete(rules, i, i+1)
	} else if err := k.nl.RuleAdd(k.replyRule(f)); err != nil {
		return fmt.Errorf("add routing rule for replies: %w", err)
	}

	old := replyRoute(f, links.tunnel)
	old.Table = oldReplyTable
	if err := k.nl.RouteDel(old); err != nil && !isGone(err) {
		return fmt.Errorf("remove our route from table %d: %w", oldReplyTable, err)
	}

	for _, r := range rules {
		if err := k.nl.RuleDel(&r); err != nil {
			return fmt.Errorf("remove rule %v: %w", r, err)
		}
	}

	return nil
}

// pruneMeshRoutes deletes the routes and neighbors in have that are not in want.
func (k *Kernel) pruneMeshRoutes(have, want *mesh) error {
	links := want.links
	for a, hop := range have.routes {
		if _, stays := want.routes[a]; stays {
			continue
		}

		k.recordChange("route %s", a)
		if err := k.nl.RouteDel(taskRoute(links, a, hop)); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", a, err)
		}
	}

	for p := range have.fallback {
		if !want.fallback[p] {
			have.stray = append(have.stray, *fallbackRoute(p, links.tunnel))
		}
	}

	for _, r := range append(have.stray, want.held...) {
		k.recordChange("route %s", r.Dst)
		if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
			return fmt.Errorf("remove route to %s: %w", r.Dst, err)
		}
	}

	for a, underlay := range have.peers {
		if _, stays := want.peers[a]; stays {
			continue
		}

		k.recordChange("neighbour %s", a)
		for _, n := range tunnelEntries(links.tunnel, a, nextHopMAC(a), underlay) {
			if err := k.nl.NeighDel(n); err != nil && !isGone(err) {
				return fmt.Errorf("remove tunnel to %s: %w", a, err)
			}
		}
	}

	return nil
}

// removeMesh removes the mesh tunnel and all our routes and routing rules.
func (k *Kernel) removeMesh() error {
	errs := []error{k.removeLink(k.cfg.TunnelName)}
	for _, f := range k.families() {
		for _, table := range []int{unix.RT_TABLE_MAIN, replyTable} {
			routes, err := k.nl.RouteListFiltered(int(f), &netlink.Route{
				Protocol: routeProtocol,
				Table:    table,
			}, netlink.RT_FILTER_PROTOCOL|netlink.RT_FILTER_TABLE)
			errs = append(errs, err)
			for _, r := range routes {
				k.recordChange("route %s", r.Dst)
				if err := k.nl.RouteDel(&r); err != nil && !isGone(err) {
					errs = append(errs, fmt.Errorf("remove route to %s: %w", r.Dst, err))
				}
			}
		}

		rules, err := k.listReplyRules(f)
		errs = append(errs, err)
		for _, r := range rules {
			k.recordChange("rule %v", r)
			errs = append(errs, k.nl.RuleDel(&r))
		}
	}

	return errors.Join(errs...)
}

// taskRoute returns the host route to task address a: through the tunnel via hop, or over the bridge if hop is zero.
func taskRoute(links meshLinks, a, hop netip.Addr) *netlink.Route {
	r := &netlink.Route{
		LinkIndex: links.bridge,
		Dst:       singleIPNet(a),
		Scope:     netlink.SCOPE_LINK,
		Protocol:  routeProtocol,
	}
	if hop.IsValid() {
		r.LinkIndex = links.tunnel
		r.Gw = hop.AsSlice()
		r.Scope = netlink.SCOPE_UNIVERSE
		r.Flags = int(netlink.FLAG_ONLINK)
	}

	return r
}

// fallbackRoute returns the route by whose next hop the ruleset knows which packets to refuse. An unreachable route
// would only send ICMP errors, which an established TCP connection ignores.
func fallbackRoute(subnet netip.Prefix, tunnel int) *netlink.Route {
	return &netlink.Route{
		LinkIndex: tunnel,
		Dst:       ipNet(subnet),
		Gw:        balance.AnycastHop(network.FamilyOf(subnet.Addr())).AsSlice(),
		Flags:     int(netlink.FLAG_ONLINK),
		Priority:  fallbackMetric,
		Protocol:  routeProtocol,
	}
}

func replyRoute(f network.Family, tunnel int) *netlink.Route {
	return &netlink.Route{
		LinkIndex: tunnel,
		Gw:        balance.AnycastHop(f).AsSlice(),
		Table:     replyTable,
		Flags:     int(netlink.FLAG_ONLINK),
		Protocol:  routeProtocol,
	}
}

func (k *Kernel) replyRule(f network.Family) *netlink.Rule {
	mask := uint32(balance.MarkMask)
	r := netlink.NewRule()
	r.Family = int(f)
	r.Priority = rulePriority
	r.Table = replyTable
	r.Mark = balance.MarkBase
	r.Mask = &mask
	r.IifName = k.cfg.BridgeName
	r.Protocol = unix.RTPROT_KERNEL // systemd-networkd deletes all other rules that are not its own
	return r
}

func (k *Kernel) isReplyRule(r netlink.Rule) bool {
	w := k.replyRule(network.Family(r.Family))
	return r.Priority == w.Priority && r.Table == w.Table && r.Protocol == w.Protocol &&
		r.Mark == w.Mark && r.Mask != nil && *r.Mask == *w.Mask && r.IifName == w.IifName
}

// listReplyRules returns the routing rules that lead from our bridge to replyTable or oldReplyTable.
func (k *Kernel) listReplyRules(f network.Family) ([]netlink.Rule, error) {
	all, err := k.nl.RuleList(int(f))
	if err != nil {
		return nil, fmt.Errorf("list routing rules: %w", err)
	}

	var ours []netlink.Rule
	for _, r := range all {
		if r.IifName == k.cfg.BridgeName && (r.Table == replyTable || r.Table == oldReplyTable) {
			r.Family = int(f)
			ours = append(ours, r)
		}
	}

	return ours, nil
}

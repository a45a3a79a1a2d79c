package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/netns"
)

// A task sees its clients' own addresses, and one of those may lie in the subnet of the task's overlay network. The
// main table would send the reply into that network. So what comes from the mesh address has a table of its own, which
// leads only to the host.

// sandboxRulePriority is the last before the main table's rule, so the rules of a VPN in the container come first.
const sandboxRulePriority = 32765

// ensureReplyRoute routes all packets from a sandbox's mesh address as its default route does.
func ensureReplyRoute(nl *netns.Handle, meshAddr netip.Addr, defaultRoute netlink.Route) error {
	defaultRoute.Table = replyTable
	if err := nl.RouteReplace(&defaultRoute); err != nil {
		return fmt.Errorf("default route of table %d: %w", replyTable, err)
	}

	rule := netlink.NewRule()
	rule.Family, rule.Priority = int(network.FamilyOf(meshAddr)), sandboxRulePriority
	rule.Src, rule.Table = singleIPNet(meshAddr), replyTable
	if err := nl.RuleAdd(rule); err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("routing rule for replies from %s: %w", meshAddr, err)
	}
	return nil
}

// hasReplyRoute reports whether a sandbox has what [ensureReplyRoute] adds.
func hasReplyRoute(nl *netns.Handle, meshAddr netip.Addr) (bool, error) {
	family := int(network.FamilyOf(meshAddr))
	routes, err := nl.RouteListFiltered(family, &netlink.Route{Table: replyTable}, netlink.RT_FILTER_TABLE)
	if err != nil {
		return false, fmt.Errorf("list routes: %w", err)
	}

	rules, err := nl.RuleList(family)
	if err != nil {
		return false, fmt.Errorf("list routing rules: %w", err)
	}

	return len(routes) > 0 && slices.ContainsFunc(rules, func(r netlink.Rule) bool {
		return r.Table == replyTable && r.Src != nil && prefixOf(r.Src).Addr() == meshAddr
	}), nil
}

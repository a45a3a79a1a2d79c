package balance

import (
	"net/netip"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// OverlaySubnet is a subnet of an overlay network that a local task is on.
type OverlaySubnet struct {
	Task   netip.Addr // on the routing mesh, in the subnet's family
	Subnet netip.Prefix
}

// changeOverlaps writes the difference between the overlay subnets of two states.
//
// A client whose address lies in such a subnet of its task is masqueraded, or the reply would go into that network.
func (w writer) changeOverlaps(old, want State) {
	byTask := func(s State) map[string]subnets {
		lists := map[string]subnets{}
		for _, o := range s.OverlaySubnets {
			if network.FamilyOf(o.Task) == w.IP {
				key := string(o.Task.AsSlice())
				lists[key] = append(lists[key], o.Subnet)
			}
		}
		return lists
	}

	checkpoint[subnets]{
		sets:  []rule.Set{w.overlaps},
		hook:  ruleset.NAT(ruleset.Postrouting, ruleset.SourceNAT-11),
		rules: []rule.Rule{{rule.OutName.Is(rule.Name(want.Bridge)), w.Dest().Dispatch(w.overlaps)}},
		listRules: func(list subnets) (rules []rule.Rule) {
			for _, subnet := range list {
				rules = append(rules, rule.Rule{w.SourceWithin(subnet), rule.Masquerade})
			}
			return rules
		},
	}.change(w, byTask(old), byTask(want))
}

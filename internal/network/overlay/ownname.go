package overlay

import (
	"slices"

	"shoal.dev/shoal/internal/network/rule"
)

// ownNameRules returns the rules that lead published ports to a server which listens only on its host name.
//
// That name stands for the address on the container's first network, while published ports arrive at its addresses on
// the default bridge. A connection that finds no socket there goes to the former.
func (sb *sandbox) ownNameRules() []rule.Rule {
	outward := sb.bridgeEndpoint()
	named := slices.IndexFunc(sb.Endpoints, func(ep *endpoint) bool { return ep != outward && ep.Addr.IsValid() })
	hasPorts := sb.Ingress.IsValid() || len(sb.Ports) > 0
	if outward == nil || !outward.IsIsolated || named < 0 || !hasPorts {
		return nil
	}

	toName := rule.IPv4.DNAT(rule.Constant(sb.Endpoints[named].Addr.AsSlice()))
	return []rule.Rule{
		{rule.InName.IsNot(rule.Name(outward.Interface)), rule.Accept},
		{rule.HasSocket, rule.Accept},
		{rule.TCP, toName},
		{rule.UDP, toName},
	}
}

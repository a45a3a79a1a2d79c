package balance

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal.dev/shoal/internal/lib/reach"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// admission lists the ports of a service's tasks that clients may reach through another node.
type admission []targetRange

// String implements [fmt.Stringer].
func (a admission) String() string { return fmt.Sprint([]targetRange(a)) }

// targetRange is consecutive ports in a task that have one allowlist.
type targetRange struct {
	protocol    byte
	from        reach.Sources
	first, last uint16
}

func (r targetRange) matches() rule.Part {
	ports := rule.DestPort.Is(rule.Port(r.first))
	if r.last > r.first {
		ports = rule.DestPort.Between(rule.Port(r.first), rule.Port(r.last))
	}
	return rule.All(rule.Protocol.Is([]byte{r.protocol}), ports)
}

// admissionRefusal is the chain for a client that an allowlist excludes.
const admissionRefusal = "admission-refuse"

// changeAdmissions writes the difference between what the local tasks of two states admit from the tunnel.
//
// The entry node has checked the client too, but keeps its old rules while its daemon is stopped or cut off. Without
// this checkpoint, a port that was removed or restricted would stay open through that node.
func (w writer) changeAdmissions(old, want State) {
	m := want.mesh(w.IP)
	if m == nil {
		return
	}

	// Only the entry node knows where its load balancer's health checks come from.
	healthChains, healthRules := w.answerHealthChecks(w.admissions.Name, reach.Anyone.Subnets())
	checkpoint[admission]{
		sets: []rule.Set{w.admissions},
		hook: ruleset.Filter(ruleset.Forward, ruleset.Filtering-2),
		rules: []rule.Rule{
			{rule.InName.IsNot(rule.Name(want.Tunnel)), rule.Accept},
			{rule.Reply, rule.Accept},
			// A node's address stands for its edge, which needs no published port, or for a masqueraded client.
			{w.SourceWithin(m.Subnet), rule.Accept},
			{w.Dest().Dispatch(w.admissions)},
		},
		helpers:   append(healthChains, namedChain{admissionRefusal, append(healthRules, rule.Rule{rule.Drop})}),
		listRules: w.admissionRules,
	}.change(w, w.admissionsByTask(old), w.admissionsByTask(want))
}

// admissionRules returns the rules of a service's chain. As on the entry node, an allowlist cuts open connections, and
// the removal of a port does not.
//
// They drop and do not refuse: the entry node may have heard of a new port first, and then the client's retry passes.
func (w writer) admissionRules(a admission) []rule.Rule {
	var accepts, refusals []rule.Rule
	for _, r := range a {
		for _, accept := range w.acceptSources(w.ownSubnets(r.from.Subnets())) {
			accepts = append(accepts, append(rule.Rule{r.matches()}, accept...))
		}
		if r.from != reach.Anyone {
			refusals = append(refusals, rule.Rule{r.matches(), rule.Goto(admissionRefusal)})
		}
	}

	return slices.Concat(accepts, refusals, []rule.Rule{{rule.Known, rule.Accept}, {rule.Drop}})
}

// admissionsByTask returns what each local task admits, by its encoded address. That does not depend on whether the
// task is a backend, since other nodes hear a little earlier or later that it is ready or draining.
func (f *family) admissionsByTask(s State) map[string]admission {
	m := s.mesh(f.IP)
	if m == nil {
		return nil
	}

	byService := map[string]admission{}
	for _, t := range s.Tasks {
		if t.ServiceID != "" { // otherwise its ports are unknown, and only the entry node checks
			byService[t.ServiceID] = nil
		}
	}

	for _, p := range m.Ports {
		if a, isLocal := byService[p.ServiceID]; isLocal && !isLoopbackOnly(p) {
			target := targetRange{protocols[p.Protocol], p.Publishing.Sources(), p.Target, p.Target}
			byService[p.ServiceID] = append(a, target)
		}
	}

	for id, a := range byService {
		byService[id] = mergeRanges(a)
	}

	byTask := map[string]admission{}
	for _, t := range s.Tasks {
		if a, isKnown := byService[t.ServiceID]; isKnown {
			byTask[string(s.meshAddr(f.IP, t.Addr).AsSlice())] = a
		}
	}
	return byTask
}

// isLoopbackOnly reports whether only the nodes themselves can reach p.
func isLoopbackOnly(p network.Port) bool {
	isOutside := func(at netip.Prefix) bool { return !at.Addr().IsLoopback() }
	return p.Publishing.IsRestricted() && !slices.ContainsFunc(p.Publishing.At, isOutside)
}

// mergeRanges sorts single ports and joins the consecutive ones, so that a media server's 10,000 need one rule.
func mergeRanges(ports admission) (merged admission) {
	slices.SortFunc(ports, func(a, b targetRange) int {
		return cmp.Or(cmp.Compare(a.protocol, b.protocol), cmp.Compare(a.from, b.from), cmp.Compare(a.first, b.first))
	})

	for _, p := range ports {
		i := len(merged) - 1
		if i >= 0 && merged[i].protocol == p.protocol && merged[i].from == p.from && p.first-merged[i].last <= 1 {
			merged[i].last = p.last
		} else {
			merged = append(merged, p)
		}
	}
	return merged
}

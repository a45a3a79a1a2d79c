package visible

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// SeesPolicy reports whether the person has a role for any stack of the policy.
func (v View) SeesPolicy(p *cluster.PolicySpec) bool {
	return v.isWhole || slices.ContainsFunc(v.person.StackPatterns(), func(pattern string) bool {
		return p.Overlaps(cmp.Or(pattern, "*"))
	})
}

// Policy returns a policy with the sums of all its stacks, but only the services that the person sees.
func (v View) Policy(p shoalapi.Policy) shoalapi.Policy {
	if v.isWhole {
		return p
	}

	p = onlyPublic(p)
	p.Services = slices.DeleteFunc(p.Services, func(s shoalapi.PolicyService) bool { return !v.SeesStack(s.Stack) })
	for i, s := range p.Services {
		if s.Outside != "" && !v.SeesValues(s.Stack) { // the reason may quote a label
			p.Services[i].Outside = "it has settings from before the policy"
		}
	}
	return p
}

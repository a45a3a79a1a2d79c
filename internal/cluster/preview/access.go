package preview

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/reach"
)

// isUnrestricted reports whether a port has neither a bind address nor an allowlist, and belongs on a load balancer.
func isUnrestricted(serviceLabels map[string]string, port swarm.PortConfig) bool {
	publishing, err := cluster.PortPublishingOf(serviceLabels)
	options, _ := publishing.For(port)
	isOnEveryAddress := !options.IsRestricted() ||
		slices.ContainsFunc(options.At, func(at netip.Prefix) bool { return at.Bits() == 0 })

	isOnBalancer, _ := strconv.ParseBool(cmp.Or(serviceLabels[cluster.LabelBalancer], "true"))
	return err == nil && isOnEveryAddress && isOnBalancer && options.Sources() == reach.Anyone
}

// narrowEgress limits a service to what its own egress list, its parent's and the preview allow, and names what is lost
// by that. A service without a list gets its parent's, or else that of the policy.
func narrowEgress(b Bounds, spec *swarm.ServiceSpec) (lost []string) {
	allowed, _ := reach.ParseEgress(b.Egress) // an error gives a list that allows nothing
	inherited, _ := cluster.EgressOf(cmp.Or(b.Parents[spec.Name], &swarm.ServiceSpec{}).Labels)
	for _, old := range b.Predecessors[spec.Name] {
		its, _ := cluster.EgressOf(old.Labels)
		inherited = intersectEgress(inherited, its)
	}

	written, isSet := spec.Labels[cluster.LabelEgress]
	if !isSet {
		if inherited.Covers(allowed) {
			return nil
		}

		spec.Labels[cluster.LabelEgress] = intersectEgress(inherited, allowed).String()
		if renamed := b.Predecessors[spec.Name]; len(renamed) > 0 {
			return []string{"outbound access beyond that of " + renamed[0].Name + ", which the preview lacks"}
		}
		return nil
	}

	if !b.IsEgressChosen {
		allowed = intersectEgress(inherited, allowed)
	}

	own, err := reach.ParseEgress(written)
	if err != nil || allowed.Covers(own) {
		return nil // the service's validation refuses an invalid list
	}

	spec.Labels[cluster.LabelEgress] = intersectEgress(own, allowed).String()
	return []string{"outbound access to " + own.String()}
}

// intersectEgress returns the entries of either list that both lists allow.
func intersectEgress(own, allowed *reach.Egress) *reach.Egress {
	if allowed.Covers(own) {
		return own
	}
	if own.Covers(allowed) {
		return allowed
	}

	both := &reach.Egress{Public: own.Public && allowed.Public}
	for _, target := range slices.Concat(own.Targets, allowed.Targets) {
		entry := &reach.Egress{Targets: []reach.Target{target}}
		if own.Covers(entry) && allowed.Covers(entry) && !both.Covers(entry) {
			both.Targets = append(both.Targets, target)
		}
	}
	return both
}

package compose

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/reach"
)

// isPublicPort reports whether a service's labels publish the port to every client and on every address.
func isPublicPort(serviceLabels map[string]string, port swarm.PortConfig) bool {
	publishing, err := cluster.PortPublishingOf(serviceLabels)
	if err != nil {
		return false
	}

	options, _ := publishing.For(port)
	isWildcard := func(at netip.Prefix) bool { return at.Bits() == 0 }
	isOnEveryAddress := !options.IsRestricted() || slices.ContainsFunc(options.At, isWildcard)
	return isOnEveryAddress && options.Sources() == reach.Anyone
}

// fitEgress limits a service to what both its own egress list and the preview allow, and names what is lost by that.
func fitEgress(p *shoalapi.Preview, serviceLabels map[string]string) (lost []string) {
	written, isSet := serviceLabels[cluster.LabelEgress]
	own, err := reach.ParseEgress(written)
	if !isSet || err != nil || own.IsNone() {
		return nil // the swarm refuses an invalid list
	}

	// A manager of 0.4.0 does not say what it allows, so assume its default. An error gives a list that allows nothing.
	allowed, _ := reach.ParseEgress(cmp.Or(p.Egress, "public"))
	if own.Covers(allowed) {
		delete(serviceLabels, cluster.LabelEgress) // the swarm fills in the preview's list
	} else {
		serviceLabels[cluster.LabelEgress] = intersectEgress(own, allowed).String()
	}

	if allowed.Covers(own) {
		return nil
	}
	return []string{"outbound access to " + own.String()}
}

// intersectEgress returns the entries of either list that both lists allow. Only allowed may be nil.
func intersectEgress(own, allowed *reach.Egress) *reach.Egress {
	if allowed.Covers(own) {
		return own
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

package rollout

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// keepRestrictions changes back, the spec to which an automatic rollback returns, so that it opens nothing that the
// current spec has closed. It returns the names of the restrictions that it has carried over.
func keepRestrictions(back, current *swarm.ServiceSpec) (kept []string) {
	if opensPorts(back, current) {
		kept = append(kept, "port restrictions")
		copyLabels(back, current, isPortRestriction)

		// Those labels name published ports, and would not cover any others.
		if !slices.EqualFunc(cluster.PortsOf(back), cluster.PortsOf(current), isSamePublishedPort) {
			back.EndpointSpec = cluster.CloneSpec(current).EndpointSpec
		}
	}

	// Both lists were validated with their specs.
	earlierEgress, _ := cluster.EgressOf(back.Labels)
	currentEgress, _ := cluster.EgressOf(current.Labels)
	if !currentEgress.Covers(earlierEgress) {
		kept = append(kept, "egress list")
		copyLabels(back, current, func(key string) bool { return key == cluster.LabelEgress })
	}

	if opensRoutes(back, current) {
		kept = append(kept, "protected routes")
		copyRoutes(back, current)
	}
	return kept
}

// copyLabels replaces the chosen labels of one spec with those of another.
func copyLabels(to, from *swarm.ServiceSpec, isChosen func(key string) bool) {
	maps.DeleteFunc(to.Labels, func(key, _ string) bool { return isChosen(key) })
	for key, value := range from.Labels {
		if isChosen(key) {
			to.Labels[key] = value
		}
	}
}

func isPortRestriction(key string) bool {
	label := cluster.WithoutPorts(key)
	return label == cluster.LabelPublishFrom || label == cluster.LabelPublishAddress
}

func isSamePublishedPort(a, b swarm.PortConfig) bool {
	return a.PublishedPort == b.PublishedPort && a.Protocol == b.Protocol
}

// opensPorts reports whether back publishes a port to more clients, or on more addresses, than current allows.
func opensPorts(back, current *swarm.ServiceSpec) bool {
	for _, port := range cluster.PortsOf(back) {
		earlier := publishingOf(back, port)
		now := publishingOf(current, findCounterpart(port, back, current))

		admitsMore := !coversSubnets(now.From.Subnets(), earlier.From.Subnets())
		staysOnAddresses := earlier.IsRestricted() && coversSubnets(now.At, earlier.At)
		if admitsMore || (now.IsRestricted() && !staysOnAddresses) {
			return true
		}
	}
	return false
}

// findCounterpart returns the port that current publishes in place of a port of back. That is the port itself, unless
// its target has moved to another published port.
func findCounterpart(port swarm.PortConfig, back, current *swarm.ServiceSpec) swarm.PortConfig {
	publishes := func(spec *swarm.ServiceSpec, p swarm.PortConfig) bool {
		return slices.ContainsFunc(cluster.PortsOf(spec), func(q swarm.PortConfig) bool { return isSamePublishedPort(p, q) })
	}
	if publishes(current, port) {
		return port
	}

	for _, other := range cluster.PortsOf(current) {
		if other.TargetPort == port.TargetPort && !publishes(back, other) {
			return other
		}
	}
	return port
}

func publishingOf(spec *swarm.ServiceSpec, port swarm.PortConfig) *cluster.Publishing {
	all, _ := cluster.PortPublishingOf(spec.Labels) // validated with the spec
	options, _ := all.For(port)
	return cmp.Or(options, &cluster.Publishing{})
}

// coversSubnets reports whether each of the inner subnets lies within an outer one.
func coversSubnets(outer, inner []netip.Prefix) bool {
	for _, p := range inner {
		contains := func(o netip.Prefix) bool { return o.Bits() <= p.Bits() && o.Contains(p.Addr()) }
		if !slices.ContainsFunc(outer, contains) {
			return false
		}
	}
	return true
}

// opensRoutes reports whether current has a login or an IP allowlist that back lacks, or defines differently.
func opensRoutes(back, current *swarm.ServiceSpec) bool {
	earlier, _ := labels.Claimed(back.Labels)
	now, _ := labels.Claimed(current.Labels)

	// Other services may use a middleware, so a changed definition counts even without a router here.
	for name, m := range now.Middlewares {
		if old := earlier.Middlewares[name]; old != nil && mayRestrict(m) && !reflect.DeepEqual(m, old) {
			return true
		}
	}
	if len(earlier.Routers) == 0 {
		return false
	}

	for name, router := range now.Routers {
		old := cmp.Or(earlier.Routers[name], &labels.Router{})
		for _, used := range router.Middlewares {
			wasApplied := old.Rule == router.Rule && slices.Contains(old.Middlewares, used)
			if !wasApplied && mayRestrict(now.Middlewares[used]) {
				return true
			}
		}
	}
	return false
}

// mayRestrict reports whether a middleware may keep visitors out. m is nil if it is defined elsewhere.
func mayRestrict(m *httproute.Middleware) bool {
	return m == nil || m.BasicAuth != nil || m.ForwardAuth != nil || m.IPAllowList != nil || m.Chain != nil
}

// copyRoutes gives back the routers and middlewares of current. Where both name the container's port, back keeps its
// value, since that is where the earlier program listens.
func copyRoutes(back, current *swarm.ServiceSpec) {
	earlier, now := labels.OfRoutes(back.Labels), labels.OfRoutes(current.Labels)
	copyLabels(back, current, func(key string) bool {
		_, wasSet := earlier[key]
		_, isSet := now[key]
		if wasSet && isSet {
			return !strings.HasSuffix(strings.ToLower(key), ".loadbalancer.server.port")
		}
		return wasSet || isSet
	})
}

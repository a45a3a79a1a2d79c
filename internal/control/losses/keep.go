package losses

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/lib/reach"
)

// RollBack is [cluster.Service.RolledBack] for a service's own failure_action. It keeps the restrictions in force.
func RollBack(s *cluster.Service, message string, now time.Time) *cluster.Service {
	inForce, _ := s.InForce()
	current := inForce.Spec
	current.EndpointSpec = s.Spec.EndpointSpec // the ports stay

	back := s.RolledBack(message, now)
	KeepRestrictions(&back.Spec, &current)
	return back
}

// KeepRestrictions changes back, the spec to which an automatic rollback returns, so that it opens nothing that the
// current spec has closed. It returns the names of the restrictions that it has carried over.
func KeepRestrictions(back, current *swarm.ServiceSpec) (kept []string) {
	widened := FindWidened(current, back)
	if back.Labels == nil && widened != (Widened{}) {
		back.Labels = map[string]string{}
	}

	if widened.Balancer {
		kept = append(kept, "label "+cluster.LabelBalancer)
		CopyLabels(back, current, func(key string) bool { return key == cluster.LabelBalancer })
	}

	if widened.Ports {
		kept = append(kept, "port restrictions")
		CopyLabels(back, current, IsPortRestriction)

		// Those labels name published ports, and would not cover any others.
		if !slices.EqualFunc(cluster.PortsOf(back), cluster.PortsOf(current), isSamePublishedPort) {
			back.EndpointSpec = cluster.CloneSpec(current).EndpointSpec
		}
	}

	// A task without a network of its own would not start with an egress list.
	joinsNetwork := containerOf(back).Labels[cluster.LabelNetworkOf] != ""
	if widened.Egress && !joinsNetwork && !cluster.UsesNetwork(&back.TaskTemplate, cluster.HostNetwork) {
		kept = append(kept, "egress list")
		policy.CopyEgress(back, current)
	}

	if widened.Routes {
		kept = append(kept, "protected routes")
		copyRoutes(back, current)
	}
	return kept
}

// KeepClosed changes back, the spec to which an automatic rollback returns, so that it lacks the ports and routes that
// another command has taken from a service since a revision has written it. It returns the names of what it has kept.
func KeepClosed(back, written, current *swarm.ServiceSpec) (kept []string) {
	wasClosed := func(p swarm.PortConfig) bool { return publishes(written, p) && !publishes(current, p) }
	if slices.ContainsFunc(cluster.PortsOf(back), wasClosed) {
		kept = append(kept, "closed ports")
		back.EndpointSpec.Ports = slices.DeleteFunc(back.EndpointSpec.Ports, wasClosed)
		dropUnusedAllowlists(back)
	}

	if !maps.Equal(labels.OfRoutes(written.Labels), labels.OfRoutes(current.Labels)) {
		kept = append(kept, "changed routes")
		copyRoutes(back, current)
	}

	CopyLabels(back, current, func(key string) bool {
		switchesRoutes := key == labels.Edge || strings.EqualFold(key, "traefik.enable")
		return switchesRoutes && written.Labels[key] != current.Labels[key]
	})
	return kept
}

// dropUnusedAllowlists removes the allowlists of ports that a spec does not publish, which would make it invalid.
func dropUnusedAllowlists(spec *swarm.ServiceSpec) {
	maps.DeleteFunc(spec.Labels, func(key, _ string) bool {
		if !strings.HasPrefix(key, cluster.LabelPublishFrom+".") {
			return false
		}

		alone, _ := cluster.PortPublishingOf(map[string]string{key: string(reach.Nobody)}) // validated with the spec
		isNamed := func(p swarm.PortConfig) bool { return alone.SourcesOf(p) == reach.Nobody }
		return !slices.ContainsFunc(cluster.PortsOf(spec), isNamed)
	})
}

// CopyLabels replaces the chosen labels of one spec with those of another.
func CopyLabels(to, from *swarm.ServiceSpec, isChosen func(key string) bool) {
	maps.DeleteFunc(to.Labels, func(key, _ string) bool { return isChosen(key) })
	for key, value := range from.Labels {
		if isChosen(key) {
			to.Labels[key] = value
		}
	}
}

// IsPortRestriction reports whether a label is an IP allowlist or a bind address.
func IsPortRestriction(key string) bool {
	label := cluster.WithoutPorts(key)
	return label == cluster.LabelPublishFrom || label == cluster.LabelPublishAddress
}

func isSamePublishedPort(a, b swarm.PortConfig) bool {
	return a.PublishedPort == b.PublishedPort && a.Protocol == b.Protocol
}

// copyRoutes gives back the routers and middlewares of current. Where both name the container's port, back keeps its
// value, since that is where the earlier program listens.
func copyRoutes(back, current *swarm.ServiceSpec) {
	earlier, now := labels.OfRoutes(back.Labels), labels.OfRoutes(current.Labels)
	CopyLabels(back, current, func(key string) bool {
		_, wasSet := earlier[key]
		_, isSet := now[key]
		if wasSet && isSet {
			return !strings.HasSuffix(strings.ToLower(key), ".loadbalancer.server.port")
		}
		return wasSet || isSet
	})
}

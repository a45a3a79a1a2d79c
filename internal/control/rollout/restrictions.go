package rollout

import (
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/control/losses"
)

// keepRestrictions changes back, the spec to which an automatic rollback returns, so that it opens nothing that the
// current spec has closed. It returns the names of the restrictions that it has carried over.
func keepRestrictions(back, current *swarm.ServiceSpec) (kept []string) {
	widened := losses.FindWidened(current, back)
	if widened.Ports {
		kept = append(kept, "port restrictions")
		copyLabels(back, current, isPortRestriction)

		// Those labels name published ports, and would not cover any others.
		if !slices.EqualFunc(cluster.PortsOf(back), cluster.PortsOf(current), isSamePublishedPort) {
			back.EndpointSpec = cluster.CloneSpec(current).EndpointSpec
		}
	}

	if widened.Egress {
		kept = append(kept, "egress list")
		copyLabels(back, current, func(key string) bool { return key == cluster.LabelEgress })
	}

	if widened.Routes {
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

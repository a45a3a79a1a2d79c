package exposure

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/control/policy"
)

// KeepRestrictions changes back, the spec to which a service returns, so that it opens nothing that the current spec
// has closed. It returns the names of the restrictions that it has carried over.
func KeepRestrictions(back, current *swarm.ServiceSpec) (kept []string) {
	kept = KeepParts(back, current, CompareSpecs(current, back))
	return append(kept, keepMiddlewares(back, current)...)
}

// FindWidened returns the parts of a service's exposure that admit more in an earlier spec than in the current one, or
// 0. A rollback to the earlier spec must leave those parts as they are.
func FindWidened(current, earlier *swarm.ServiceSpec) cluster.ExposurePart {
	parts := joinParts(CompareSpecs(current, earlier))
	if len(listWiderMiddlewares(current, earlier)) > 0 {
		parts |= cluster.PartRoutes
	}
	return parts
}

func joinParts(widenings []Widening) (parts cluster.ExposurePart) {
	for _, w := range widenings {
		parts |= w.Part
	}
	return parts
}

// KeepParts is [KeepRestrictions] for only some of what back would widen.
func KeepParts(back, current *swarm.ServiceSpec, widenings []Widening) (kept []string) {
	widened := joinParts(widenings)
	if widened.Has(cluster.PartPortLimits) {
		kept = append(kept, "label "+cluster.LabelBalancer)
	}

	parts := widened &^ (cluster.PartEgress | cluster.PartRoutes)
	if widened.Has(cluster.PortAccess) {
		kept = append(kept, "port restrictions")

		// Those labels name published ports, and would not cover any others.
		if !slices.EqualFunc(cluster.PortsOf(back), cluster.PortsOf(current), isSamePublishedPort) {
			parts |= cluster.PartPorts
		}
	}
	earlierPorts := cluster.PortsOf(back)
	cluster.ExposureOf(current).ApplyTo(back, parts)
	keepTargets(back, earlierPorts)

	if widened.Has(cluster.PartEgress) && keepEgress(back, current) {
		kept = append(kept, "egress list")
	}

	if widened.Has(cluster.PartRoutes) {
		kept = append(kept, "protected routes")
		copyRoutes(back, current)
		dropUnusedSignIn(back)
	}
	return kept
}

// keepEgress gives back the egress list of current, and reports whether it can have one.
func keepEgress(back, current *swarm.ServiceSpec) bool {
	// A task without a network of its own would not start with an egress list.
	joinsNetwork := cmp.Or(back.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{}).Labels[cluster.LabelNetworkOf] != ""
	if joinsNetwork || cluster.UsesNetwork(&back.TaskTemplate, cluster.HostNetwork) {
		return false
	}

	policy.CopyEgress(back, current)
	return true
}

// dropUnusedSignIn removes the sign-in of a spec whose routes are turned off, which would make it invalid.
func dropUnusedSignIn(spec *swarm.ServiceSpec) {
	if !labels.WantEdge(spec.Labels) {
		cluster.RemoveSignIn(spec.Labels)
	}
}

// keepTargets points each published port of back that it had before at its earlier container port, since that is where
// the earlier program listens.
func keepTargets(back *swarm.ServiceSpec, earlier []swarm.PortConfig) {
	if slices.Equal(cluster.PortsOf(back), earlier) || back.EndpointSpec == nil {
		return
	}

	ports := slices.Clone(back.EndpointSpec.Ports)
	for i, p := range ports {
		j := slices.IndexFunc(earlier, func(was swarm.PortConfig) bool { return isSamePublishedPort(was, p) })
		if j >= 0 && p.PublishedPort != 0 {
			ports[i].TargetPort = earlier[j].TargetPort
		}
	}
	back.EndpointSpec.Ports = ports
}

// KeepClosed changes back, the spec to which an automatic rollback returns, so that it lacks the ports and routes that
// another command has taken from a service since a revision has written it. It returns the names of what it has kept.
func KeepClosed(back, written, current *swarm.ServiceSpec) (kept []string) {
	wasClosed := func(p swarm.PortConfig) bool { return publishes(written, p) && !publishes(current, p) }
	if slices.ContainsFunc(cluster.PortsOf(back), wasClosed) {
		kept = append(kept, "closed ports")
		RemovePorts(back, wasClosed)
	}

	had, has := cluster.ExposureOf(written), cluster.ExposureOf(current)
	if !had.SameLabels(has, cluster.PartRoutes) {
		kept = append(kept, "changed routes")
		copyRoutes(back, current)
	}

	// The switches go back one by one, except those that a command has changed.
	for _, spec := range []*swarm.ServiceSpec{back, current} {
		for key := range cluster.ExposureOf(spec).Labels(cluster.PartRouteSwitches) {
			if written.Labels[key] != current.Labels[key] {
				copyLabel(back.Labels, current.Labels, key)
			}
		}
	}

	dropUnusedSignIn(back)
	return kept
}

func copyLabel(to, from map[string]string, key string) {
	delete(to, key)
	if value, ok := from[key]; ok {
		to[key] = value
	}
}

func publishes(spec *swarm.ServiceSpec, port swarm.PortConfig) bool {
	return slices.ContainsFunc(cluster.PortsOf(spec), func(p swarm.PortConfig) bool {
		return p.PublishedPort == port.PublishedPort && cmp.Or(p.Protocol, "tcp") == cmp.Or(port.Protocol, "tcp")
	})
}

func isSamePublishedPort(a, b swarm.PortConfig) bool {
	return a.PublishedPort == b.PublishedPort && a.Protocol == b.Protocol
}

// copyRoutes gives back the routers and middlewares of current. Where both name the container's port, back keeps its
// value, since that is where the earlier program listens.
func copyRoutes(back, current *swarm.ServiceSpec) {
	earlier := cluster.ExposureOf(back).Labels(cluster.PartRoutes)
	cluster.ExposureOf(current).ApplyTo(back, cluster.PartRoutes)

	for key, value := range earlier {
		_, isSet := back.Labels[key]
		if isSet && strings.HasSuffix(strings.ToLower(key), ".loadbalancer.server.port") {
			back.Labels[key] = value
		}
	}
}

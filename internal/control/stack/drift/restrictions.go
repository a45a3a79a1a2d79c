package drift

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// allOfPorts is all that decides who reaches the published ports.
const allOfPorts = cluster.PartPorts | cluster.PortAccess | cluster.PartPortLimits

// withRelatedParts adds the parts that restrict only together with the given ones, as an allowlist does with its port.
func withRelatedParts(parts cluster.ExposurePart) cluster.ExposurePart {
	for _, group := range []cluster.ExposurePart{allOfPorts, cluster.AllOfRoutes} {
		if parts.Has(group) {
			parts |= group
		}
	}
	return parts
}

// partOf returns the part of a service's exposure to which a field belongs, or 0.
func partOf(f field) cluster.ExposurePart {
	if key, isLabel := strings.CutPrefix(string(f), string(labelsField)+fieldSeparator); isLabel {
		return cluster.PartOf(key)
	}
	if f.isWithin(portsField) {
		return cluster.PartPorts
	}
	return 0
}

// findNarrowed returns the parts in which live has closed something that deployed has open, with their related parts.
func findNarrowed(deployed, live *swarm.ServiceSpec) cluster.ExposurePart {
	parts := exposure.FindWidened(live, deployed)
	if len(listClosedPorts(deployed, live)) > 0 {
		parts |= cluster.PartPorts
	}
	if len(listClosingLabels(deployed, live)) > 0 {
		parts |= cluster.PartRoutes
	}
	return withRelatedParts(parts)
}

// listClosedPorts returns the ports of deployed that live does not publish. One that has only moved is not closed.
func listClosedPorts(deployed, live *swarm.ServiceSpec) (closed []swarm.PortConfig) {
	for _, port := range cluster.PortsOf(deployed) {
		isOpen := slices.ContainsFunc(cluster.PortsOf(live), func(other swarm.PortConfig) bool {
			hasMoved := !slices.Contains(cluster.PortsOf(deployed), other)
			return hasSameTarget(port, other) && (other.PublishedPort == port.PublishedPort || hasMoved)
		})
		if !isOpen {
			closed = append(closed, port)
		}
	}
	return closed
}

func hasSameTarget(a, b swarm.PortConfig) bool {
	return a.TargetPort == b.TargetPort && cmp.Or(a.Protocol, "tcp") == cmp.Or(b.Protocol, "tcp")
}

// listClosingLabels returns the keys of the labels whose change from deployed to live removes or turns off a route.
func listClosingLabels(deployed, live *swarm.ServiceSpec) (keys []string) {
	for key, value := range cluster.ExposureOf(deployed).Labels(cluster.PartRoutes) {
		now, exists := live.Labels[key]
		hasLostRule := strings.HasSuffix(strings.ToLower(key), ".rule") && !exists
		hasLostHost := key == labels.HTTP && len(splitRoutes(now)) < len(splitRoutes(value))
		if hasLostRule || hasLostHost {
			keys = append(keys, key)
		}
	}

	for _, spec := range []*swarm.ServiceSpec{deployed, live} {
		for key := range cluster.ExposureOf(spec).Labels(cluster.PartRouteSwitches) {
			if rankSwitch(live.Labels[key]) < rankSwitch(deployed.Labels[key]) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

func splitRoutes(value string) []string { return strings.Fields(strings.ReplaceAll(value, ",", " ")) }

// rankSwitch orders the values of a label that turns routes on: false, unset, true.
func rankSwitch(value string) int {
	switch isOn, err := strconv.ParseBool(value); {
	case err != nil:
		return 0
	case isOn:
		return 1
	}
	return -1
}

// keepRestrictions changes next so that it opens nothing that was closed manually, and returns the names of what it has
// carried over.
func (c comparison) keepRestrictions(next *swarm.ServiceSpec, r rule) (kept []string) {
	var drifted cluster.ExposurePart
	for _, change := range c.changes {
		if change.Kind == shoalapi.DriftRestriction {
			drifted |= withRelatedParts(partOf(change.field))
		}
	}

	narrowed := drifted
	if r == keepUnlessNarrower { // that includes what an automatic rollback has kept
		narrowed = findNarrowed(c.deployedSpec, c.liveSpec)
	}

	// A rollback may have removed a port, or a host from a rule, because another service had it behind a check.
	keepsRemovals := r == keepUnlessNarrower && c.keptRestrictions
	lacksRoutes := keepsRemovals && countRoutes(c.liveSpec) < countRoutes(c.deployedSpec)
	if lacksRoutes {
		narrowed |= cluster.AllOfRoutes
	}

	// Package destructive compares whole specs, so it gets one that differs from next only in the narrowed parts.
	before := newTree(next)
	current := before.take(c.live, func(f field) bool { return narrowed.Has(partOf(f)) })
	kept = exposure.KeepRestrictions(next, &current)

	open := cluster.CloneSpec(&current)
	if drifted.Has(cluster.PartPorts) || keepsRemovals {
		c.reopenPorts(open, next)
	}
	if lacksRoutes {
		cluster.ExposureOf(c.deployedSpec).ApplyTo(open, cluster.PartRoutes)
	}
	if drifted.Has(cluster.PartRoutes) {
		for _, key := range listClosingLabels(c.deployedSpec, c.liveSpec) {
			open.Labels[key] = c.deployedSpec.Labels[key]
		}
	}
	kept = append(kept, exposure.KeepClosed(next, open, &current)...)

	if len(before.diff(newTree(next))) == 0 {
		return nil
	}
	return kept
}

func countRoutes(spec *swarm.ServiceSpec) int { return len(exposure.ListRoutes(*spec)) }

// reopenPorts adds the ports to a spec that were closed manually, also under the numbers that next gives them.
func (c comparison) reopenPorts(spec, next *swarm.ServiceSpec) {
	for _, closed := range listClosedPorts(c.deployedSpec, c.liveSpec) {
		spec.EndpointSpec = cmp.Or(spec.EndpointSpec, &swarm.EndpointSpec{})
		for _, port := range cluster.PortsOf(next) {
			if hasSameTarget(port, closed) || port.PublishedPort == closed.PublishedPort {
				spec.EndpointSpec.Ports = append(spec.EndpointSpec.Ports, port)
			}
		}
	}
}

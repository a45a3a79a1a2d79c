package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// ExposurePart is a set of the parts of an [Exposure]. The column Part of [LabelTable] assigns each label to one.
type ExposurePart uint8

const (
	// PartPorts is the published ports themselves. It has no labels.
	PartPorts ExposurePart = 1 << iota
	// PartBindAddresses and PartAllowlists are the labels that say where a port is published, and to whom.
	PartBindAddresses
	PartAllowlists
	// PartPortLimits is the other labels that close something of the published ports, such as [LabelBalancer].
	PartPortLimits
	// PartPortOptions is the labels that belong to the published ports, but neither open nor close anything.
	PartPortOptions
	// PartRoutes is the routers and middlewares, and PartRouteSwitches the labels that turn all of them on or off.
	PartRoutes
	PartRouteSwitches
	// PartEgress is the labels that limit outbound access. Unlike the other parts, it belongs to each task.
	PartEgress

	// PortAccess is the labels that name published ports, and say who may reach them.
	PortAccess = PartBindAddresses | PartAllowlists
	// AllOfRoutes is all that decides which requests the edge or a Traefik sends to a service.
	AllOfRoutes = PartRoutes | PartRouteSwitches
	// AllOfAccess is every part that opens or closes something.
	AllOfAccess = ^PartPortOptions
)

// Has reports whether p and other have a part in common.
func (p ExposurePart) Has(other ExposurePart) bool { return p&other != 0 }

// exposureLabels holds the rows of [LabelTable] that belong to a part.
var exposureLabels = listExposureLabels()

func listExposureLabels() (rows []LabelInfo) {
	for _, group := range LabelTable() {
		for _, row := range group.LabelsOn(OnService) {
			if row.Part != 0 {
				rows = append(rows, row)
			}
		}
	}
	return rows
}

// PartOf returns the part of an [Exposure] to which a service's label belongs, or 0.
func PartOf(label string) ExposurePart {
	// Traefik's labels have no rows, and are read in any case.
	switch lower := strings.ToLower(label); {
	case lower == "traefik.enable":
		return PartRouteSwitches
	case strings.HasPrefix(lower, "traefik."):
		return PartRoutes
	}

	for i := range exposureLabels {
		if exposureLabels[i].names(label) {
			return exposureLabels[i].Part
		}
	}
	return 0
}

// names reports whether a label is the one that the row describes, for whichever port.
func (l *LabelInfo) names(label string) bool {
	prefix, hasPort := strings.CutSuffix(l.Name, LabelPortPlaceholder)
	rest, hasPrefix := strings.CutPrefix(label, prefix)
	if hasPort {
		return hasPrefix && strings.HasPrefix(rest, ".")
	}
	return label == l.Name
}

// Exposure is who can reach a service, and what the service can reach: its published ports, and the labels that have
// an [ExposurePart]. Package exposure judges whether one exposure is wider than another.
type Exposure struct {
	endpoint *swarm.EndpointSpec
	labels   map[string]string
}

// ExposureOf returns the exposure that a spec has now. Later changes to the spec do not affect it.
func ExposureOf(spec *swarm.ServiceSpec) Exposure {
	e := Exposure{endpoint: cloneEndpoint(spec.EndpointSpec), labels: map[string]string{}}
	copyLabels(e.labels, spec.Labels, AllOfAccess|PartPortOptions)
	return e
}

func cloneEndpoint(e *swarm.EndpointSpec) *swarm.EndpointSpec {
	if e == nil {
		return nil
	}

	clone := *e
	clone.Ports = slices.Clone(e.Ports)
	return &clone
}

// copyLabels replaces the labels of the given parts in one map with those of another.
func copyLabels(to, from map[string]string, parts ExposurePart) {
	maps.DeleteFunc(to, func(key, _ string) bool { return parts.Has(PartOf(key)) })
	for key, value := range from {
		if parts.Has(PartOf(key)) {
			to[key] = value
		}
	}
}

// ApplyTo replaces the given parts of a spec with those of e. The ports come with the mode of their endpoint.
func (e Exposure) ApplyTo(spec *swarm.ServiceSpec, parts ExposurePart) {
	if parts.Has(PartPorts) {
		spec.EndpointSpec = cloneEndpoint(e.endpoint)
	}

	if spec.Labels == nil && len(e.Labels(parts)) > 0 {
		spec.Labels = map[string]string{}
	}
	copyLabels(spec.Labels, e.labels, parts)
}

// Labels returns a copy of the labels of the given parts.
func (e Exposure) Labels(parts ExposurePart) map[string]string {
	chosen := map[string]string{}
	copyLabels(chosen, e.labels, parts)
	return chosen
}

// SameLabels reports whether two exposures have the same labels in the given parts.
func (e Exposure) SameLabels(other Exposure, parts ExposurePart) bool {
	return maps.Equal(e.Labels(parts), other.Labels(parts))
}

// Digest returns a hash of [AllOfAccess]. It is stored, and managers of two versions compare it, so the same settings
// must always have the same digest.
func (e Exposure) Digest() string {
	var settings []string
	for key, value := range e.Labels(AllOfAccess) {
		settings = append(settings, key+"="+value)
	}

	// Clients may sort the ports and fill in their defaults with any update.
	for _, p := range cmp.Or(e.endpoint, &swarm.EndpointSpec{}).Ports {
		protocol, mode := cmp.Or(p.Protocol, "tcp"), cmp.Or(p.PublishMode, swarm.PortConfigPublishModeIngress)
		settings = append(settings, fmt.Sprintf("%d:%d/%s %s", p.PublishedPort, p.TargetPort, protocol, mode))
	}

	slices.Sort(settings)
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q", settings)))
}

// ExposureWasChanged reports whether another command has changed the exposure of the change's service, which now has
// the spec current, since the rollout has last seen it.
func (c *ServiceChange) ExposureWasChanged(current *swarm.ServiceSpec) bool {
	return c.AccessDigest != "" && c.AccessDigest != ExposureOf(current).Digest()
}

// stopsOptingOut is the [LabelInfo.Widens] of a label that closes something with the value false.
func stopsOptingOut(before, after string) bool {
	optsOut := func(value string) bool {
		isOn, err := strconv.ParseBool(value)
		return err == nil && !isOn
	}
	return optsOut(before) && !optsOut(after)
}

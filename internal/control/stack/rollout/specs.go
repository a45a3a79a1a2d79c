package rollout

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/template"
)

// HasTemplate reports whether a service has the template of a spec, but for a forced restart.
func HasTemplate(s *cluster.Service, spec *swarm.ServiceSpec) bool {
	return cluster.SameTemplateButForRestarts(&s.Spec, spec)
}

// SpecToRestore returns the spec to which a service returns if a revision that begins now fails, or nil if it has
// waited for its hooks since its creation. While hooks or canaries keep a template from the replicas, the service's
// ports, routes and replica count are in force all the same, and somebody may have changed them since.
func SpecToRestore(s *cluster.Service) *swarm.ServiceSpec {
	if !s.KeepsPrevious() || s.PreviousSpec == nil {
		return cluster.CloneSpec(s.SpecInForce())
	}

	spec := Interim(s.PreviousSpec, &s.Spec)
	spec.Mode = s.Spec.Mode
	if s.StartsAfterHooks() { // it stays stopped, and keeps the settings that were stored since the stop
		spec = s.Spec
		spec.Mode = s.PreviousSpec.Mode
	}
	return cluster.CloneSpec(&spec)
}

// Interim returns the spec of a service whose hooks or canaries have yet to pass: that of the revision, with what the
// old tasks go on serving. Those are its ports, routes and replicas. old is nil for a new service.
func Interim(spec, old *swarm.ServiceSpec) swarm.ServiceSpec {
	out := *cluster.CloneSpec(spec)
	if old == nil {
		old = &swarm.ServiceSpec{EndpointSpec: cluster.CloneSpec(spec).EndpointSpec}
		if old.EndpointSpec != nil {
			old.EndpointSpec.Ports = nil
		}
	}

	if r := old.Mode.Replicated; r != nil && r.Replicas != nil && *r.Replicas > 0 && !cluster.Autoscales(spec) {
		out.Mode = old.Mode
	}

	// Host ports belong to each task, which has those of its own spec. So does the egress list.
	kept := cluster.AllOfRoutes
	if slices.Equal(cluster.HostPorts(spec.EndpointSpec), cluster.HostPorts(old.EndpointSpec)) {
		kept = ^cluster.PartEgress
	}
	cluster.ExposureOf(old).ApplyTo(&out, kept)
	return out
}

// TakesVolume reports whether a service that goes from old to spec begins to write to a volume of a removed one, which
// must stop first. old is nil for a new service.
func TakesVolume(old, spec, removed *swarm.ServiceSpec) bool {
	writes := func(spec *swarm.ServiceSpec, volume string) bool {
		return slices.Contains(slices.Collect(maps.Values(template.WrittenVolumes(spec))), volume)
	}

	for _, volume := range template.WrittenVolumes(removed) {
		if writes(spec, volume) && !writes(old, volume) {
			return true
		}
	}
	return false
}

// competes reports whether two services may be unable to run at once, because they need the same port or address. On
// the host's network, no spec tells the ports.
func competes(a, b *swarm.ServiceSpec) bool {
	hasAddress := func(n swarm.NetworkAttachmentConfig) bool {
		return slices.ContainsFunc(b.TaskTemplate.Networks, func(other swarm.NetworkAttachmentConfig) bool {
			address := cluster.FixedAddress(n)
			isExclusive := address.IsValid() || n.Target == cluster.HostNetwork
			return isExclusive && n.Target == other.Target && address == cluster.FixedAddress(other)
		})
	}
	hasPort := func(p swarm.PortConfig) bool { return Publishes(b, p) }
	return slices.ContainsFunc(cluster.PortsOf(a), hasPort) || slices.ContainsFunc(a.TaskTemplate.Networks, hasAddress)
}

// Publishes reports whether a spec asks for the published port and the protocol of p.
func Publishes(spec *swarm.ServiceSpec, p swarm.PortConfig) bool {
	return p.PublishedPort != 0 && slices.ContainsFunc(cluster.PortsOf(spec), func(q swarm.PortConfig) bool {
		return p.PublishedPort == q.PublishedPort && cmp.Or(p.Protocol, "tcp") == cmp.Or(q.Protocol, "tcp")
	})
}

// TaskCount points to the replicas of a stored spec, or to the completions of a job. It is nil for a global one.
func TaskCount(spec *swarm.ServiceSpec) *uint64 {
	switch mode := spec.Mode; {
	case mode.Replicated != nil:
		return mode.Replicated.Replicas
	case mode.ReplicatedJob != nil:
		return mode.ReplicatedJob.TotalCompletions
	}
	return nil
}

// HasComposeMode reports whether a stack with these specs is in the mode "compose".
func HasComposeMode(specs Specs) bool {
	for _, spec := range specs {
		if cluster.IsComposeMode(spec.Labels) {
			return true
		}
	}
	return false
}

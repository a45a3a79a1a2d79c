package stack

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/lib/apierr"
)

// Under Compose, a container whose networks are all internal publishes no port, and has no outbound access. A swarm
// gives a task with a port or a route both. This file keeps a new service as closed as Compose would. A service that is
// open already stays as it runs, with a warning.

const noEgress = "none"

// keepInternalServicesClosed refuses the new ports of services whose networks are all internal, and takes their
// outbound access away. olds has an element for each service, which is nil for a new one.
func (s *submission) keepInternalServicesClosed(snap *store.Snapshot, olds []*cluster.Service) error {
	ofPolicy := cmp.Or(policy.For(snap, s.stack), &cluster.PolicySpec{}).Egress
	for i, old := range olds {
		spec := &s.Services[i].Spec
		if !s.hasOnlyInternalNetworks(snap, spec) {
			continue
		}

		var open *swarm.ServiceSpec // the deployed spec, if its internal networks have not closed it
		if old != nil && control.JoinsMesh(&old.Spec) && s.hasOnlyInternalNetworks(snap, &old.Spec) {
			open = &old.Spec
		}
		if err := s.checkInternalPorts(spec, open); err != nil {
			return err
		}

		// An automatic rollback keeps an egress list, so the earlier version would return without the access it needs.
		hadOutbound := old != nil && (control.JoinsMesh(&old.Spec) || !s.hasOnlyInternalNetworks(snap, &old.Spec))

		_, isChosen := spec.Labels[cluster.LabelEgress]
		switch {
		case isChosen:
		case old != nil && policy.Fill(nil, old.Spec).Labels[cluster.LabelEgress] == noEgress:
			// Even without a port or a route, since the label's removal would count as a destructive change.
			s.closeEgress(spec, ofPolicy)
		case !control.JoinsMesh(spec), ofPolicy == noEgress:
		case hadOutbound || !cluster.IsComposeMode(spec.Labels):
			s.report(check.NetworkSetting,
				"%s has outbound access through its port or route, although all its networks are internal: "+
					"set %s=%s under deploy.labels", spec.Name, cluster.LabelEgress, noEgress)
		default:
			s.closeEgress(spec, ofPolicy)
			s.report(check.AddedEgress,
				"%s gets %s=%s, since all its networks are internal.", spec.Name, cluster.LabelEgress, noEgress)
		}
	}
	return nil
}

// hasOnlyInternalNetworks reports whether a submitted or deployed spec has networks, and all of them are internal.
func (s *submission) hasOnlyInternalNetworks(snap *store.Snapshot, spec *swarm.ServiceSpec) bool {
	var planned []string
	for _, n := range s.Networks {
		if n.Internal {
			planned = append(planned, n.Name)
		}
	}
	return control.HasOnlyInternalNetworks(snap, spec, planned...)
}

// checkInternalPorts refuses a port that Compose would keep closed, unless the deployed spec open, which may be nil,
// has it too.
func (s *submission) checkInternalPorts(spec, open *swarm.ServiceSpec) error {
	const problem = "which Compose keeps closed since all its networks are internal: " +
		"remove the port, bind it to 127.0.0.1, or list its clients in " + cluster.LabelPublishFrom
	if !cluster.IsComposeMode(spec.Labels) || !control.JoinsMesh(spec) {
		return nil
	}

	for _, port := range cluster.PortsOf(spec) {
		number := cmp.Or(port.PublishedPort, port.TargetPort)
		isSame := func(p swarm.PortConfig) bool {
			return p.PublishedPort == port.PublishedPort && p.TargetPort == port.TargetPort &&
				cmp.Or(p.Protocol, network.TCP) == cmp.Or(port.Protocol, network.TCP)
		}

		switch {
		case isMeantForShoal(spec, port):
		case open == nil || !slices.ContainsFunc(cluster.PortsOf(open), isSame):
			return apierr.Refusal("%s would publish port %d, %s", spec.Name, number, problem)
		case !isMeantForShoal(open, port): // or it was closed manually
			s.report(check.NetworkSetting, "%s publishes port %d, %s", spec.Name, number, problem)
		}
	}
	return nil
}

// isMeantForShoal reports whether a port is on 127.0.0.1, or has an allowlist. Even "any" shows that the user means it.
func isMeantForShoal(spec *swarm.ServiceSpec, port swarm.PortConfig) bool {
	return exposure.IsOnlyOnLoopback(spec, port) ||
		exposure.HasLabelFor(spec, cluster.LabelPublishFrom, exposure.RangeOf(port))
}

// closeEgress takes a service's outbound access away. ofPolicy is the egress list of the stack's policy, or "".
func (s *submission) closeEgress(spec *swarm.ServiceSpec, ofPolicy string) {
	spec.Labels[cluster.LabelEgress] = noEgress
	if ofPolicy == "" {
		return
	}

	// A service in its network would get the policy's list, and its tasks do not start with another list than this one.
	for _, other := range s.Services {
		lender := other.Spec.TaskTemplate.ContainerSpec.Labels[cluster.LabelNetworkOf]
		if _, isChosen := other.Spec.Labels[cluster.LabelEgress]; !isChosen && s.stack+"_"+lender == spec.Name {
			other.Spec.Labels[cluster.LabelEgress] = noEgress
		}
	}
}

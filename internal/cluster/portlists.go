package cluster

import (
	"cmp"
	"iter"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/reach"
)

// maxListEntries bounds the entries of a service's lists, counted once for each port, as every node receives them.
const maxListEntries = 20_000

func parseSources(label, list string) (reach.Sources, error) {
	from, err := reach.ParseSources(list)
	if err != nil {
		return from, invalidArgument("invalid value %.80q of label %s: %v", list, label, err)
	}
	return from, nil
}

// SettleSources checks the list that a request gives the edge or the console. A request without one keeps the old
// list, since an older client drops it from the settings that it sends back.
func SettleSources(asked *reach.Sources, old reach.Sources) error {
	parsed, err := reach.ParseSources(cmp.Or(*asked, old).String())
	if err != nil {
		return invalidArgument("invalid value %.80q of --from: %v", *asked, err)
	}

	*asked = parsed
	return nil
}

// Sources returns who may connect. p may be nil.
func (p *Publishing) Sources() reach.Sources {
	if p == nil {
		return reach.Anyone
	}
	return p.From
}

// SourcesOf returns who may reach a port.
func (p PortPublishing) SourcesOf(port swarm.PortConfig) reach.Sources {
	options, _ := p.For(port)
	return options.Sources()
}

// HasPortLists reports whether the labels have a [LabelPublishFrom], for all ports or for some.
func HasPortLists(labels map[string]string) bool {
	for key := range labels {
		if WithoutPorts(key) == LabelPublishFrom {
			return true
		}
	}
	return false
}

// PortsOf returns the ports of a spec.
func PortsOf(s *swarm.ServiceSpec) []swarm.PortConfig {
	return cmp.Or(s.EndpointSpec, &swarm.EndpointSpec{}).Ports
}

// validatePortLists refuses the lists that would leave open what they were meant to close.
func validatePortLists(s *swarm.ServiceSpec, publishing PortPublishing) error {
	if !HasPortLists(s.Labels) {
		return nil
	}
	if UsesNetwork(&s.TaskTemplate, HostNetwork) {
		return invalidArgument("label %s cannot close the ports of the network host: use the host's firewall",
			LabelPublishFrom)
	}

	ports := PortsOf(s)
	for _, e := range publishing.from {
		if len(ports) > 0 && !slices.ContainsFunc(ports, e.names) {
			return invalidArgument("label %s names no published port: give the port of the nodes, not of the container, "+
				"or write %s for all ports", e.label, LabelPublishFrom)
		}
	}

	entries := 0
	for _, p := range ports {
		from := publishing.SourcesOf(p)
		if from == reach.Anyone {
			continue
		}
		if p.PublishMode == swarm.PortConfigPublishModeHost && p.PublishedPort == 0 {
			return invalidArgument("label %s needs a fixed port in host mode: give target %d a published port",
				LabelPublishFrom, p.TargetPort)
		}

		entries += len(from.Entries())
	}

	if entries > maxListEntries {
		return invalidArgument("label %s has %d entries over all ports, more than the limit of %d: use subnets",
			LabelPublishFrom, entries, maxListEntries)
	}
	return nil
}

// OpenPorts yields the ports of the service's endpoint with their options. The endpoint follows the spec a moment
// late. Until then a restricted port keeps its options, since the update may have removed it together with its label.
func (s *Service) OpenPorts() iter.Seq2[swarm.PortConfig, *Publishing] {
	return func(yield func(swarm.PortConfig, *Publishing) bool) {
		publishing, _ := PortPublishingOf(s.Spec.Labels) // validated when the spec was stored

		var previous PortPublishing
		if s.PreviousSpec != nil && !slices.Equal(s.Endpoint.Spec.Ports, PortsOf(&s.Spec)) {
			previous, _ = PortPublishingOf(s.PreviousSpec.Labels)
		}

		for _, port := range s.Endpoint.Ports {
			options, _ := publishing.For(port)
			if before, _ := previous.For(port); before.IsRestricted() || before.Sources() != reach.Anyone {
				options = before
			}

			if !yield(port, options) {
				return
			}
		}
	}
}

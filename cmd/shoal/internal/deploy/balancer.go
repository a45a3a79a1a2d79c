package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster/cloudinfo"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedPorts is how many ports a warning names. A range of ports can have thousands.
const maxListedPorts = 6

// protocols are those that the listener of a port on AWS's load balancer forwards.
type protocols struct{ tcp, udp bool }

// warnOfBalancerDelay names the ports that get a new target group on AWS. Their services are live minutes before the
// load balancer uses that group.
func warnOfBalancerDelay(ctx context.Context, s session, stack *compose.Stack, before deployed.Stack) {
	warnings := describeBalancerDelay(before.Services, stack.Services)
	if len(warnings) == 0 || cloudinfo.FromRows(daemon.ReadInfo(ctx, s.cli.Client()).SystemStatus).Balancer == "" {
		return
	}

	for _, warning := range warnings {
		fmt.Fprintln(s.out.Err(), "WARNING:", warning)
	}
}

// describeBalancerDelay returns the warnings for a deploy of specs over the current services, which are given by name.
func describeBalancerDelay(current map[string]swarm.Service, specs []swarm.ServiceSpec) (warnings []string) {
	next := map[string]swarm.Service{}
	maps.Copy(next, current)
	for _, spec := range specs {
		s := swarm.Service{Spec: spec}
		if spec.EndpointSpec != nil {
			s.Endpoint.Ports = spec.EndpointSpec.Ports
		}
		next[spec.Name] = s
	}

	var added, changed []string
	before, after := listListeners(current), listListeners(next)
	for _, port := range slices.Sorted(maps.Keys(after)) {
		switch old, exists := before[port]; {
		case !exists:
			added = append(added, fmt.Sprint(port))
		case old == after[port], old.tcp && !after[port].udp: // TCP keeps its target group when UDP goes
		default:
			changed = append(changed, fmt.Sprint(port))
		}
	}

	if len(added) > 0 {
		warnings = append(warnings, "AWS's load balancer needs up to five minutes after the deploy to serve "+
			describePorts(added))
	}
	if len(changed) > 0 {
		warnings = append(warnings, "AWS's load balancer may close "+describePorts(changed)+
			" for up to five minutes, for both TCP and UDP, because the protocols change")
	}
	return warnings
}

func listListeners(services map[string]swarm.Service) map[uint32]protocols {
	listeners := map[uint32]protocols{}
	for _, s := range services {
		hasListener := cloudinfo.Listeners(&s)
		for _, p := range cloudinfo.BalancedPorts(&s) {
			if p.PublishedPort == 0 || !hasListener(p) {
				continue
			}

			l := listeners[p.PublishedPort]
			l.udp = l.udp || p.Protocol == network.UDP
			l.tcp = l.tcp || p.Protocol != network.UDP
			listeners[p.PublishedPort] = l
		}
	}
	return listeners
}

func describePorts(ports []string) string {
	switch {
	case len(ports) == 1:
		return "port " + ports[0]
	case len(ports) > maxListedPorts:
		return fmt.Sprint(len(ports), " ports")
	}
	return "ports " + text.List(ports)
}

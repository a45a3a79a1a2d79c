//go:build !race

package stack_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func withUDPRange(count uint32) specOption {
	return func(s *swarm.ServiceSpec) {
		s.EndpointSpec = &swarm.EndpointSpec{}
		for port := uint32(10_000); port < 10_000+count; port++ {
			s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, swarm.PortConfig{
				Protocol:      "udp",
				TargetPort:    port,
				PublishedPort: port,
				PublishMode:   swarm.PortConfigPublishModeIngress,
			})
		}
	}
}

func TestADeployIsLimitedToThePortsThatFitOneWrite(t *testing.T) {
	withStacks(t, func(r stackRig) {
		_, err := r.stacks.SubmitStack(r.Context(), "s", stackOf(part("pbx", 1, withUDPRange(10_001))))
		r.wantMention(err, "10001 ports on the routing mesh, and a deploy may have 8000")

		if _, err := r.stacks.SubmitStack(r.Context(), "s", stackOf(part("pbx", 1, withUDPRange(8000)))); err != nil {
			r.Error(err)
		}
	})
}

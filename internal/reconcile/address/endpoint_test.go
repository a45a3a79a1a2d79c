package address_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/reconcile/address"
	"shoal.dev/shoal/internal/reconcile/plantest"
)

func TestOpenPortsGetTheirOwnNumbers(t *testing.T) {
	s := plantest.New(t)
	s.Service("web", 1, publish(5005))
	s.Put(&cluster.Claim{ID: cluster.ClaimPort("tcp", 5005), Owner: "web"})
	s.Settle(address.Planner{})

	plantest.Change(s, "web", func(v *cluster.Service) {
		open := swarm.PortConfig{TargetPort: 80}
		v.Spec.EndpointSpec.Ports = append(v.Spec.EndpointSpec.Ports, open, open)
	})
	s.Settle(address.Planner{})

	p := plantest.Get[*cluster.Service](s, "web").Endpoint.Ports
	if len(p) != 3 || p[0].PublishedPort != 5005 || min(p[1].PublishedPort, p[2].PublishedPort) < 30000 || p[1] == p[2] {
		t.Errorf("ports %+v", p)
	}
}

package service_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestWhoGetsALastingHostname(t *testing.T) {
	for _, tc := range []struct {
		name, want string
		change     func(*swarm.ServiceSpec)
	}{
		{"stop-first", "f2059589cb87", func(*swarm.ServiceSpec) {}}, // users' data depends on this value
		{"mode swarm", "", func(s *swarm.ServiceSpec) { s.Labels = nil }},
		{"start-first", "", func(s *swarm.ServiceSpec) { s.UpdateConfig = &swarm.UpdateConfig{Order: "start-first"} }},
		{"explicit", "", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Hostname = "mq" }},
		{"host network", "", func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: cluster.HostNetwork}}
		}},
	} {
		s := plantest.New(t)
		s.Node("n1")
		s.Service("web", 1, func(v *cluster.Service) {
			v.Spec.Labels = map[string]string{cluster.LabelCompatMode: "compose"}
			tc.change(&v.Spec)
		})
		s.Settle(service.Planner{})

		if got := s.Tasks("web")[0].Hostname; got != tc.want {
			t.Errorf("%s: got the host name %q, want %q", tc.name, got, tc.want)
		}
	}
}

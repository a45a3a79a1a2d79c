package service_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestAnUpdateAwaitsThePortsThatHadAListener(t *testing.T) {
	for _, tc := range []struct {
		name, mode string
		change     func(*swarm.ServiceSpec)
		awaited    []uint16
		isSpared   bool
	}{
		{"image", "compose", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "b" }, []uint16{80}, true},
		{"user", "compose", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.User = "b" }, []uint16{80}, false},
		{"replicas", "compose", func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 2 }, nil, false},
		{"the mode swarm", "", func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Image = "b" }, nil, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			s := plantest.New(t)
			s.Node("n1")
			s.Service("web", 1, func(v *cluster.Service) {
				v.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}, {TargetPort: 22}}}
				v.Spec.Labels = map[string]string{cluster.LabelCompatMode: tc.mode}
			})
			s.Settle(service.Planner{})
			runOnNodes(s, "web", "n1")

			old := s.Tasks("web")[0].ID
			plantest.Change(s, old, func(t *cluster.Task) {
				t.RunningAt = s.Now
				t.Sockets = &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:80")}}
			})
			plantest.Change(s, "web", func(v *cluster.Service) {
				v.PreviousSpec = cluster.CloneSpec(&v.Spec)
				tc.change(&v.Spec)
			})
			s.Settle(service.Planner{})

			added := slices.DeleteFunc(s.Tasks("web"), func(t *cluster.Task) bool { return t.ID == old })
			if len(added) != 1 {
				t.Fatalf("got %d new tasks, want 1", len(added))
			}
			if got := added[0]; !slices.Equal(got.AwaitedPorts, tc.awaited) || got.SurvivesReadyTimeout != tc.isSpared {
				t.Errorf("got ports %v, spared %v; want %v, %v", got.AwaitedPorts, got.SurvivesReadyTimeout, tc.awaited,
					tc.isSpared)
			}
		})
	}
}

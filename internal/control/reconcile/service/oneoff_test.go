package service_test

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/reconcile/service"
)

func TestWithoutARestartPolicyOnlyAServerIsRestarted(t *testing.T) {
	type setup struct {
		stack    cluster.Stack
		spec     swarm.ServiceSpec
		replicas uint64
		sockets  *cluster.Sockets
		state    swarm.TaskState
	}

	listening := &cluster.Sockets{Listening: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:80")}}
	published := &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 80}}}
	for name, c := range map[string]struct {
		change      func(*setup)
		isRestarted bool
	}{
		"an import":                {func(*setup) {}, false},
		"its file says on-failure": {func(s *setup) { s.stack.WithoutRestart = nil }, true},
		"it has listened":          {func(s *setup) { s.sockets = listening }, true},
		"it publishes a port":      {func(s *setup) { s.spec.EndpointSpec = published }, true},
		"it has replicas":          {func(s *setup) { s.replicas = 2 }, true},
		"its node has rejected it": {func(s *setup) { s.state = swarm.TaskStateRejected }, true},
	} {
		t.Run(name, func(t *testing.T) {
			given := setup{replicas: 1, state: swarm.TaskStateFailed}
			given.stack = cluster.Stack{ID: "shop", WithoutRestart: []string{"web"}}
			c.change(&given)

			s := plantest.New(t)
			s.Node("n1")
			create := func(tx *store.Tx) error { tx.Write(store.Create(&given.stack)); return nil }
			if _, err := s.Store.Update(s.Context(), create); err != nil {
				t.Fatal(err)
			}
			s.Service("web", given.replicas, func(v *cluster.Service) {
				v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelCompatMode: "compose"}
				v.Spec.TaskTemplate.RestartPolicy = &swarm.RestartPolicy{Condition: "on-failure"}
				v.Spec.EndpointSpec = given.spec.EndpointSpec
			})
			s.Settle(service.Planner{})

			for _, task := range s.Tasks("web") {
				plantest.Change(s, task.ID, func(t *cluster.Task) {
					t.NodeID, t.RunningAt, t.Status.State, t.Sockets = "n1", t.CreatedAt, given.state, given.sockets
				})
			}
			s.Settle(service.Planner{})

			if got := slices.ContainsFunc(s.Tasks("web"), (*cluster.Task).WantsToRun); got != c.isRestarted {
				t.Errorf("a replacement: got %t, want %t", got, c.isRestarted)
			}
		})
	}
}

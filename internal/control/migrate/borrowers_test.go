package migrate_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/edge/routes"
)

func TestARouterThatBorrowsGoesOnServing(t *testing.T) {
	s := plantest.New(t)
	s.Put(&cluster.Swarm{Level: cluster.PreviousLevel})
	s.Put(&cluster.Edge{ID: cluster.SingletonID, Enabled: true, ClosedRouters: []cluster.ClosedRouter{
		{Service: "closed_front", Router: "r", Balancer: "app", Definer: "closed_app"},
	}})

	add := func(stack, name string, labels map[string]string) swarm.ServiceSpec {
		labels[cluster.LabelStack] = stack
		return s.Service(stack+"_"+name, 1, func(v *cluster.Service) { v.Spec.Labels = labels }).Spec
	}
	addRouter := func(stack, name string) {
		add(stack, name, map[string]string{
			"traefik.http.routers.r.rule":    "Host(`" + stack + ".test`)",
			"traefik.http.routers.r.service": "app",
		})
	}
	wantServed := func(when string) {
		t.Helper()
		var got []string
		for _, e := range routes.Build(s.Store.Snapshot()) {
			if !e.Route.Blocked {
				got = append(got, fmt.Sprint(e.Service, e.Route.Upstream.Services))
			}
		}
		slices.Sort(got)
		if want := []string{"gate_front[pay_app]", "pay_web[pay_app]"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}

	app := add("pay", "app", map[string]string{"traefik.http.services.app.loadbalancer.server.port": "80"})
	addRouter("pay", "web")
	addRouter("gate", "front")

	// 0.7.0 responds with 503 on these three.
	addRouter("copy", "web")
	addRouter("closed", "front")
	addRouter("lost", "front")
	revision := &cluster.Config{}
	revision.ID, revision.Spec.Name = "revision", "revision"
	revision.Spec.Data, _ = json.Marshal(cluster.Revision{Services: map[string]swarm.ServiceSpec{"lost_app": app}})
	s.Put(revision)
	s.Put(&cluster.Stack{ID: "lost", Outcomes: []cluster.Outcome{{ID: revision.ID, Number: 1}}})
	wantServed("before the migration")

	if err := migrate.FinishUpgrade(t.Context(), s.Store); err != nil {
		t.Fatal(err)
	}
	addRouter("new", "front")
	wantServed("after the migration")
}

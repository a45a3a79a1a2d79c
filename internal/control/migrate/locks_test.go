package migrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/stack/exposure"
	"shoal.dev/shoal/internal/edge/routes"
)

func TestWhatWasClosedBecomesLocks(t *testing.T) {
	const adminRule = "Host(`shop.test`) && PathPrefix(`/admin`)"
	guarded := func(name, rule string, ports ...swarm.PortConfig) cluster.FormerService {
		return cluster.FormerService{Name: name, IsExpected: true, Exposure: cluster.ExposureSettings{
			Ports: ports,
			Labels: map[string]string{
				"traefik.http.routers.r.rule":                        rule,
				"traefik.http.routers.r.middlewares":                 "m",
				"traefik.http.middlewares.m.ipallowlist.sourcerange": "10.0.0.0/8",
			},
		}}
	}

	s := plantest.New(t)
	s.Put(&cluster.Swarm{Level: cluster.PreviousLevel})
	s.Put(&cluster.Edge{ID: cluster.SingletonID, Enabled: true, RemovedGuards: []cluster.RemovedGuard{{
		Service: guarded("shop_admin", adminRule),
		Stack:   "shop",
		Routes:  []cluster.ClosedRoute{{Router: "r", Rule: adminRule, WiderService: "shop_web"}},
	}}})
	s.Put(&cluster.Stack{
		ID: "wiki",
		Former: []cluster.FormerService{guarded("wiki_web", "Host(`wiki.test`)",
			swarm.PortConfig{PublishedPort: 81, TargetPort: 80})},
		LoopbackPorts: []cluster.LoopbackPort{{ServicePort: cluster.ServicePort{Service: "wiki_db", Target: 5432},
			Published: 5432}},
	})
	for name, rule := range map[string]string{
		"shop_web":  "Host(`shop.test`)",
		"shop_hook": "Host(`shop.test`) && PathPrefix(`/admin/hook`)",
	} {
		s.Service(name, 1, func(v *cluster.Service) {
			v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", "traefik.http.routers.r.rule": rule}
		})
	}

	want := strings.Join([]string{
		"{5432/tcp bind address wiki wiki_db kept []}",
		"{shop.test/admin IP allowlist shop shop_admin blocking [shop.test/admin/hook]}",
		"{wiki.test IP allowlist wiki wiki_web kept []}",
	}, " ")
	check := func(when string) {
		t.Helper()
		snap := s.Store.Snapshot()
		if got := strings.Trim(fmt.Sprint(exposure.ListLocks(snap)), "[]"); got != want {
			t.Errorf("%s: got the locks %s, want %s", when, got, want)
		}

		var order []string
		for _, e := range routes.Build(snap) {
			order = append(order, fmt.Sprint(e.Service, e.Route.Blocked))
		}
		if got := fmt.Sprint(order); got != "[shop_hookfalse shop_webtrue shop_webfalse]" {
			t.Errorf("%s: got the routes %s, want a blocked one between the two", when, got)
		}
	}

	check("before the migration")
	if err := migrate.FinishUpgrade(t.Context(), s.Store); err != nil {
		t.Fatal(err)
	}
	check("after the migration")

	snap := s.Store.Snapshot()
	stack, _ := store.Get[*cluster.Stack](snap, "wiki")
	if stack.OutlastsRevisions() || len(snap.Edge().RemovedGuards) > 0 {
		t.Errorf("got %+v and %+v, want no earlier form", stack, snap.Edge().RemovedGuards)
	}

	// The same file must deploy again.
	record, _ := store.Get[*cluster.Locks](snap, "wiki")
	if got := fmt.Sprint(record.Items[0].Exceptions); got != "[{81/tcp wiki_web true false}]" {
		t.Errorf("got the exceptions %s, want the port beside the route", got)
	}
}

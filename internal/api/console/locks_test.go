package console

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

func TestLocks(t *testing.T) {
	f := newFixture(t)
	f.write(store.Create(&cluster.Edge{Enabled: true}))
	for service, host := range map[string]string{"shop_api": "shop.test", "bank_api": "bank.test"} {
		edit(f, f.service(service).ID, func(s *cluster.Service) {
			s.Spec.Labels["traefik.http.routers."+service+".rule"] = "Host(`" + host + "`)"
			s.Spec.Labels["traefik.http.routers."+service+".middlewares"] = service
			s.Spec.Labels["traefik.http.middlewares."+service+".ipallowlist.sourcerange"] = "10.0.0.0/8"
		})
	}
	edit(f, f.service("shop_api").ID, func(s *cluster.Service) {
		s.Spec.Labels[cluster.LabelPublishAddress] = "127.0.0.1"
		s.Spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{{TargetPort: 5432, PublishedPort: 5432}}}
	})

	want := func(grants, stack, rows string) {
		t.Helper()
		var got []string
		for _, l := range decode[wire.Locks](t, f.get(grants, "views/locks/"+stack), http.StatusOK).Locks {
			got = append(got, fmt.Sprint(l.Address, " ", l.State, map[bool]string{true: " (admin)"}[l.NeedsAdmin]))
		}
		wantText(t, got, rows)
	}
	act := func(grants, action, stack, address string, status int) string {
		t.Helper()
		return decode[wire.Outcome](t, f.post(grants, action, wire.Input{Target: stack, Address: address}),
			status).Message
	}

	want("operator:shop", "shop", "[5432/tcp live (admin) shop.test live]")
	want("operator:shop", "bank", "[]")
	want("viewer", "shop", "[]")
	want("admin", "", "[]")

	act("viewer", "unlock", "shop", "shop.test", http.StatusForbidden)
	act("operator:shop", "unlock", "bank", "bank.test", http.StatusForbidden)
	act("operator:shop", "unlock", "shop", "5432/tcp", http.StatusForbidden)
	act("operator", "unlock", "", "shop.test", http.StatusForbidden)
	wantText(t, act("operator:shop", "unlock", "shop", "shop.test", http.StatusOK),
		"shop.test may open with the next change")
	act("admin", "unlock", "", "5432/tcp", http.StatusOK)
	want("operator:shop", "shop", "[5432/tcp unlocked (admin) 5432/tcp live (admin) shop.test unlocked shop.test live]")

	act("operator:shop", "undo-unlock", "shop", "shop.test", http.StatusOK)
	act("admin", "undo-unlock", "", "5432/tcp", http.StatusOK)
	want("admin", "shop", "[5432/tcp live shop.test live]")

	if err := f.control.RemoveService(f.as("admin"), "bank_api"); err != nil {
		t.Fatal(err)
	}
	want("admin", "", "[bank.test kept]")
	want("operator:shop", "", "[]")
	wantText(t, act("admin", "unlock", "bank", "bank.test", http.StatusOK), "bank.test is no longer locked")
	want("admin", "", "[]")
}

package node

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/test/freeport"
)

func TestOnlyThePolicySetsTheEgressOfABuild(t *testing.T) {
	w := &plantedSwarm{t: t, node: startPlantedDaemon(t)}
	w.gate = w.node.newGate()

	addr := freeport.Address(t)
	w.mustCall("/swarm/init", swarm.InitRequest{ListenAddr: addr, AdvertiseAddr: addr})
	w.mustCall(shoalapi.PathPolicies, cluster.PolicySpec{Stacks: "shop", Egress: "none"})

	ctx := roles.WithPerson(t.Context(), roles.Admin("root", "socket"))
	for stack, want := range map[string]string{"shop": "none", "blog": ""} {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, shoalapi.PathBuild+"?stack="+stack, nil)
		r.Header.Set(shoalapi.HeaderEgress, "public")

		err := w.node.admitBuild(r)
		if got := r.Header.Get(shoalapi.HeaderEgress); got != want || err != nil {
			t.Errorf("%s: got the egress %q, %v, want %q", stack, got, err, want)
		}
	}
}

func TestAWorkerBuildsAPreviewAsForAnOperator(t *testing.T) {
	w := &plantedSwarm{t: t, node: startPlantedDaemon(t)}
	w.gate = w.node.newGate()

	addr := freeport.Address(t)
	w.mustCall("/swarm/init", swarm.InitRequest{ListenAddr: addr, AdvertiseAddr: addr})
	w.mustCall(shoalapi.PathPreviewRules.For("shop"), cluster.PreviewSpec{Domain: "p.test", Max: 1, TTL: time.Hour})
	w.mustCall(shoalapi.PathPreviews, shoalapi.PreviewRequest{Parent: "shop", Name: "a"})

	for _, grant := range []cluster.Grant{"previewer:shop", "operator:shop", "admin"} {
		ctx := roles.WithPerson(t.Context(), roles.Person{Name: "kim", Grants: []cluster.Grant{grant}})
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, shoalapi.PathBuild+"?stack=shop--a", nil)
		r.Header.Set(shoalapi.HeaderNode, "worker")

		who, _ := roles.PersonFrom(w.node.withRoleOfBuild(r).Context())
		if err := who.CheckBuild("shop--a", &shoalapi.Build{}); err != nil || who.May(roles.Deploy, "shop") {
			t.Errorf("%s: got the grants %v and %v, want only the right to build the preview", grant, who.Grants, err)
		}
	}
}

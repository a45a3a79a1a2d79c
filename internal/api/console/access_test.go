package console

import (
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// stub answers a route of the API with a text, and returns the paths that are asked for.
func (f *fixture) stub(pattern, answer string) *[]string {
	var asked []string
	f.stubs.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.URL.Path)
		_, _ = w.Write([]byte(answer))
	})
	return &asked
}

func TestOnlyAdminsListAndRemoveTokens(t *testing.T) {
	f := newFixture(t)
	f.stub("GET "+shoalapi.PathTeam, `{"Enabled":true}`)
	f.stub("GET "+shoalapi.PathTokens, `[{"Name":"ci"}]`)
	removed := f.stub("DELETE "+string(shoalapi.PathToken), "")

	people := decode[wire.People](t, f.get("admin", "views/people"), http.StatusOK)
	if !people.Enabled || len(people.Tokens) != 1 {
		t.Errorf("got %+v, want the settings and one token", people)
	}

	decode[wire.Error](t, f.get("operator", "views/people"), http.StatusForbidden)
	decode[wire.Error](t, f.post("operator", "remove-token", wire.Input{Target: "ci"}), http.StatusForbidden)
	decode[wire.Error](t, f.post("admin", "remove-token", wire.Input{Target: "../a"}), http.StatusBadRequest)
	decode[wire.Outcome](t, f.post("admin", "remove-token", wire.Input{Target: "ci"}), http.StatusOK)
	wantText(t, *removed, "[/shoal/v1/tokens/token:ci]")
}

func TestAStacksPolicy(t *testing.T) {
	f := newFixture(t)
	f.write(store.Create(&cluster.Policy{Spec: cluster.PolicySpec{Stacks: "*", Default: cluster.Amounts{Pids: 1}}}))

	p := decode[wire.Stack](t, f.get("viewer:shop", "views/stack/shop"), http.StatusOK).Policy
	wantText(t, []any{p.Own.Pids, p.Used.Pids, p.Outside}, "[2 4 [shop_api: it has settings from before the policy]]")
}

func TestAFollowedStack(t *testing.T) {
	f := newFixture(t)
	failed := cluster.FollowResult{Commit: cluster.Commit{ID: "b"}, State: cluster.FollowFailed, Error: "KEY=hunter2"}
	for _, stack := range []string{"shop", "new"} {
		f.write(store.Create(&cluster.Follow{
			ID:     stack,
			Spec:   cluster.FollowSpec{URL: "https://git.example/shop", Ref: "main", CACert: "PEM"},
			Status: cluster.FollowStatus{Tried: failed, Changed: failed},
		}))
	}

	revision := swarm.ConfigSpec{Data: []byte(`{"Commit":{"ID":"a","Subject":"Open the shop"}}`)}
	revision.Name = "shop.revision.1"
	revision.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelRevision: "1"}
	must(f.control.CreateConfig(t.Context(), revision))

	stack := decode[wire.Stack](t, f.get("operator:shop", "views/stack/shop"), http.StatusOK)
	wantText(t, []any{stack.Follow.Source, stack.Follow.Tried.Error, *stack.Revisions[0].Commit},
		"[https://git.example/shop#main KEY=hunter2 {a Open the shop}]")

	viewed := f.get("viewer:shop", "views/stack/shop").Body.String()
	if !strings.Contains(viewed, `"State":"failed"`) || strings.Contains(viewed, "hunter2") {
		t.Errorf("a viewer got %s, want the failure without its text", viewed)
	}

	// A stack whose first commit has failed has nothing else.
	decode[wire.Stack](t, f.get("admin", "views/stack/new"), http.StatusOK)
	decode[wire.Error](t, f.get("operator:shop", "views/stack/new"), http.StatusNotFound)
	wantText(t, decode[wire.Overview](t, f.get("admin", "views/overview"), http.StatusOK).Followed, "[new shop]")
	wantText(t, decode[wire.Overview](t, f.get("viewer:shop", "views/overview"), http.StatusOK).Followed, "[shop]")

	synced := f.stub("POST "+string(shoalapi.PathFollowSync), "")
	decode[wire.Error](t, f.post("viewer:shop", "sync-stack", wire.Input{Target: "shop"}), http.StatusForbidden)
	decode[wire.Outcome](t, f.post("operator:shop", "sync-stack", wire.Input{Target: "shop"}), http.StatusOK)
	wantText(t, *synced, "[/shoal/v1/follows/shop/sync]")
}

package console

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// confirm previews an action as an operator of shop, applies it, and returns the preview.
func (f *fixture) confirm(action, target string) wire.Preview {
	f.t.Helper()
	in, index := wire.Input{Target: target}, f.store.Index()
	p := decode[wire.Preview](f.t, f.post("operator:shop", action+"/preview", in), http.StatusOK)
	decode[wire.Error](f.t, f.post("operator:shop", action, in), http.StatusBadRequest)
	if f.store.Index() != index {
		f.t.Fatalf("%s wrote before it was confirmed", action)
	}

	in.Basis = p.Basis
	decode[wire.Outcome](f.t, f.post("operator:shop", action, in), http.StatusOK)
	return p
}

func listChanges(p wire.Preview) (lines []string) {
	for _, c := range p.Changes {
		lines = append(lines, fmt.Sprint(c.Action, " ", c.Kind, " ", c.Name))
	}
	return lines
}

func TestOperationsGoToTheLeader(t *testing.T) {
	f := newFixture(t)
	f.addService("shop_web", 1)
	want := func(action, target, changes string) {
		t.Helper()
		p := f.confirm(action, target)
		wantText(t, strings.Join(listChanges(p), ", "), changes)
		if len(p.Stages) == 0 {
			t.Errorf("%s: the preview lacks the stages of its plan", action)
		}
	}

	want("restart", "shop_web", "restart service shop_web")
	want("restart-stack", "shop", "restart service shop_api, restart service shop_web")
	want("stop", "shop_web", "stop service shop_web")
	wantText(t, []uint64{f.service("shop_api").Replicas(), f.service("shop_web").Replicas()}, "[2 0]")
	want("remove", "shop_web", "remove service shop_web")
	want("stop-stack", "shop", "stop service shop_api")
	want("remove-stack", "shop", "remove service shop_api, remove stack shop")
	wantText(t, f.store.Snapshot().Count(cluster.KindService), "1")
}

func TestOnlyTheConfirmedOperationBegins(t *testing.T) {
	f := newFixture(t)
	in := wire.Input{Target: "shop"}
	in.Basis = f.preview("remove-stack", in).Basis
	f.addService("shop_web", 1)

	outdated := decode[wire.Error](t, f.post("admin", "remove-stack", in), http.StatusConflict)
	wantText(t, listChanges(*outdated.Preview), "[remove service shop_api remove service shop_web remove stack shop]")

	f.write(store.Create(&cluster.Stack{ID: "shop", IsProtected: true}))
	p := f.preview("remove-stack", in)
	wantText(t, []any{p.Findings[0].Severity, p.Findings[0].Remedy.Action}, "[refused unprotect]")

	in.Basis = p.Basis
	refusal := decode[wire.Error](t, f.post("admin", "remove-stack", in), http.StatusBadRequest)
	wantText(t, refusal.Message, "nothing was applied: stack shop is protected")
	wantText(t, f.store.Snapshot().Count(cluster.KindService), "3")
}

func TestAStoppedServiceOutsideAStackIsNotRestarted(t *testing.T) {
	f := newFixture(t)
	f.addService("lone", 0)
	edit(f, f.service("lone").ID, func(s *cluster.Service) { s.Spec.Labels = nil })

	for action, want := range map[string]string{
		"restart": "service lone has no replicas to restart: scale it instead",
		"start":   "service lone belongs to no stack: scale it instead",
	} {
		refusal := f.post("admin", action+"/preview", wire.Input{Target: "lone"})
		wantText(t, decode[wire.Error](t, refusal, http.StatusBadRequest).Message, want)
	}
}

func TestTheStacksPageShowsAFailedOperation(t *testing.T) {
	f := newFixture(t)
	f.write(store.Create(&cluster.Operation{
		ID:      "start",
		Stack:   "shop",
		Action:  cluster.OperationStart,
		EndedAt: time.Now(),
		Failure: "api: wrong password hunter2",
	}))

	for grants, want := range map[string]string{
		"operator:shop": "[start true api: wrong password hunter2]",
		"viewer":        "[start true ]",
	} {
		op := decode[wire.Stack](t, f.get(grants, "views/stack/shop"), http.StatusOK).Operations[0]
		wantText(t, []any{op.Action, op.HasFailed, op.Failure}, want)
	}

	f.confirm("stop-stack", "shop")
	for _, op := range decode[wire.Stack](t, f.get("admin", "views/stack/shop"), http.StatusOK).Operations {
		if op.HasFailed {
			t.Errorf("after a later stop, the page still shows %+v", op)
		}
	}
}

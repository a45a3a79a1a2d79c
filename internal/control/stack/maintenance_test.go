package stack_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack"
)

type maintenanceRequest = shoalapi.StackMaintenanceRequest

var beginMaintenance = maintenanceRequest{IsOn: true}

// newEdgeSwarm has the edge on its manager, and the site shop_web.
func newEdgeSwarm(t *testing.T) *twoStacks {
	w := newPolicySwarm(t)
	sw := cluster.ShallowCopy(w.Replica().Swarm())
	w.put(store.PutBoth(sw))

	w.put(store.Create(&cluster.Edge{Enabled: true}))
	w.want(w.deploy(w.root, "shop_web", label("shoal.http", "shop.test")), "")
	return w
}

// moveEdge runs the edge on the nodes that meet the constraint.
func (w *twoStacks) moveEdge(constraint string) {
	edge := cluster.ShallowCopy(w.Replica().Edge())
	edge.Spec.Constraints = []string{constraint}
	w.put(store.PutSpec(edge))
}

// wantUnchanged expects a request to fail with the text, and to write nothing.
func (w *twoStacks) wantUnchanged(request func() error, want string) {
	w.t.Helper()
	before := w.store.Index()
	if err := request(); !strings.Contains(fmt.Sprint(err), want) || w.store.Index() != before {
		w.t.Errorf("got %v and %d writes, want %q and none", err, w.store.Index()-before, want)
	}
}

func (w *twoStacks) refuseMaintenance(ctx context.Context, stackName string, r maintenanceRequest, want string) {
	w.t.Helper()
	w.wantUnchanged(func() error { return errorOf(w.SetStackMaintenance(ctx, stackName, r)) }, want)
}

func TestMaintenanceKeepsItsSettings(t *testing.T) {
	w := newEdgeSwarm(t)
	office := []netip.Prefix{netip.MustParsePrefix("192.0.2.7/24")}
	for _, step := range []struct {
		request maintenanceRequest
		want    string
	}{
		{maintenanceRequest{}, "false  false [] 5m0s"},
		{maintenanceRequest{IsOn: true, Page: new("Back soon"), Allow: &office},
			"true anna true [192.0.2.0/24] 5m0s"},
		{maintenanceRequest{RetryAfter: new(time.Hour)}, "false  true [192.0.2.0/24] 1h0m0s"},
		{beginMaintenance, "true anna true [192.0.2.0/24] 1h0m0s"},
		{maintenanceRequest{IsOn: true, Page: new(""), Allow: &[]netip.Prefix{}},
			"true anna false [] 1h0m0s"},
	} {
		m, err := w.SetStackMaintenance(w.anna, "shop", step.request)
		w.want(err, "")
		if got := fmt.Sprintf("%t %s %t %v %v", m.IsOn, m.By, m.HasOwnPage, m.Allow, m.RetryAfter); got != step.want {
			t.Errorf("got %q, want %q", got, step.want)
		}
	}
}

func TestRefusedMaintenanceChangesNothing(t *testing.T) {
	w := newEdgeSwarm(t)
	w.refuseMaintenance(w.root, "gone", beginMaintenance, "stack gone not found")
	w.refuseMaintenance(w.root, "shop_eu", beginMaintenance, "has no route")
	w.refuseMaintenance(w.anna, "bank", beginMaintenance, "operator:bank")
	w.refuseMaintenance(w.holding("viewer"), "shop", beginMaintenance, "operator:shop")
	w.refuseMaintenance(w.holding("visitor"), "shop", beginMaintenance, "operator:shop")

	for want, r := range map[string]maintenanceRequest{
		"at most 256 KB": {IsOn: true, Page: new(strings.Repeat("x", cluster.MaxMaintenancePage+1))},
		"UTF-8":          {IsOn: true, Page: new("\xff")},
		"1s to 24h":      {IsOn: true, RetryAfter: new(time.Duration(0))},
		"empty entry":    {IsOn: true, Allow: &[]netip.Prefix{{}}},
	} {
		w.refuseMaintenance(w.anna, "shop", r, want)
	}

	w.put(store.Delete(w.Replica().Edge()))
	w.refuseMaintenance(w.anna, "shop", beginMaintenance, "shoal edge enable")
}

func TestMaintenancePagesAreBounded(t *testing.T) {
	w := newEdgeSwarm(t)
	large := maintenanceRequest{Page: new(strings.Repeat("x", cluster.MaxMaintenancePage))}
	addPages := func(prefix string, count int) {
		for i := range count {
			spec := cluster.MaintenanceSpec{Page: *large.Page}
			w.put(store.Create(&cluster.Maintenance{ID: fmt.Sprint(prefix, i), Spec: spec}))
		}
	}

	addPages("shop", 8)
	w.refuseMaintenance(w.holding("operator:shop*"), "shop", large, "pages of your stacks can have 2 MiB")
	addPages("bank", 24)
	w.refuseMaintenance(w.root, "shop", large, "pages of all stacks can have 8 MiB")
}

func TestMaintenanceWaitsForTheEdges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newEdgeSwarm(t)
		m, err := w.ActiveManager()
		w.want(err, "")

		var applied atomic.Uint64
		m.Applied = func(string) uint64 { return applied.Load() }
		for range 2 { // the second command writes nothing, and must not claim success either
			_, err := w.SetStackMaintenance(w.anna, "shop", beginMaintenance)
			if want := "stored, but the edge on node1 has not confirmed it"; !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}

		time.AfterFunc(time.Second, func() { applied.Store(w.store.Index()) })
		w.want(errorOf(w.SetStackMaintenance(w.anna, "shop", beginMaintenance)), "")
	})
}

func TestViewerDoesNotLearnWhoGetsThrough(t *testing.T) {
	w := newEdgeSwarm(t)
	w.serveConsole()
	request := maintenanceRequest{IsOn: true, Allow: &[]netip.Prefix{netip.MustParsePrefix("::1/128")}}
	w.want(errorOf(w.SetStackMaintenance(w.anna, "shop", request)), "")

	for grant, want := range map[cluster.Grant]string{
		"operator:shop": "true [::1/128] https://shop.test/.well-known/shoal/sign-in",
		"viewer:shop":   "true [] ",
	} {
		m := stack.InspectStack(w.holding(grant), w.Replica(), stack.Measured{}, "shop", time.Now(), true).Maintenance
		if got := fmt.Sprintf("%t %v %s", m.IsOn, m.Allow, m.SignInURL); got != want {
			t.Errorf("%s gets %q, want %q", grant, got, want)
		}
	}
}

func TestMaintenanceOutlastsDeploysAndItsStack(t *testing.T) {
	withStacks(t, func(r stackRig) {
		site := labeled("shoal.http", "shop.test")
		r.write(store.Create(&cluster.Edge{Enabled: true}))
		r.submit(part("web", 1, site))
		if _, err := r.stacks.SetStackMaintenance(r.Context(), "s", beginMaintenance); err != nil {
			r.Fatal(err)
		}

		const warning = "stays in maintenance"
		if out := r.submit(part("other", 2, site)); !strings.Contains(fmt.Sprint(warningsOf(out.Findings)), warning) {
			r.Errorf("got the warnings %q, want %q", warningsOf(out.Findings), warning)
		}
		if stack, _ := store.Get[*cluster.Stack](r.Store.Snapshot(), "s"); len(stack.Latest().Warnings) > 0 {
			r.Errorf("the revision keeps the warnings %q, want none that outlasts its cause", stack.Latest().Warnings)
		}
		if r.Store.Snapshot().Maintenance("s") == nil {
			r.Fatal("a deploy that replaces the only service has ended the maintenance")
		}

		if err := r.control.RemoveService(r.Context(), "s_other"); err != nil {
			r.Fatal(err)
		}
		r.pass()
		r.wantKept("maintenance")

		if _, err := r.stacks.SetStackMaintenance(r.Context(), "s", maintenanceRequest{}); err != nil {
			r.Fatal(err)
		}
		r.pass()
		if got := r.Store.Snapshot().Count(cluster.KindMaintenance); got != 0 {
			r.Errorf("got %d records of maintenance, want none after its end", got)
		}
	})
}

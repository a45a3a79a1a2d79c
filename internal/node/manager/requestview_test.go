package manager

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/history"
)

// newCountingManager returns a manager of the stacks shop and blog, with an edge on the nodes new and old.
func newCountingManager(t *testing.T) (m *Manager, sw *plantest.Swarm, version string) {
	sw = plantest.New(t)
	sw.Node("new")
	sw.Node("silent")
	edge := &cluster.Edge{ID: cluster.SingletonID, Enabled: true}
	edge.Spec.Constraints = []string{"node.id!=none"}
	sw.Put(edge)

	for _, stack := range []string{"shop", "blog"} {
		svc, task := &cluster.Service{}, &cluster.Task{}
		svc.ID, svc.Spec.Name = stack, stack+"_web"
		svc.Spec.Labels = map[string]string{cluster.LabelStack: stack, "shoal.http": stack + ".test"}
		task.ID, task.ServiceID = stack+"1", stack
		task.DesiredState, task.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		sw.Put(svc, task)
	}

	m = &Manager{store: sw.Store}
	m.cfg.History = history.New(t.TempDir(), 1<<30, slog.New(slog.DiscardHandler))
	t.Cleanup(m.cfg.History.Close)
	return m, sw, cluster.TemplateVersion(&swarm.TaskSpec{})
}

// reportRequests records a round in which the node new has counted n requests of a version of shop_web in all.
func reportRequests(m *Manager, meter *requestMeter, round int, version string, n uint64) {
	tally := goodTally(1, usage.Interval, n)
	tally.ServiceID, tally.Version = "shop", version
	report := &nodeReport{Report: usage.Report{Edge: &usage.EdgeCounts{Tallies: []usage.Tally{tally}}}}
	m.recordRequests(meter, roundsBefore(firstRound, -round), map[string]*nodeReport{"new": report})
}

func TestRequestsByRole(t *testing.T) {
	m, _, version := newCountingManager(t)
	reportRequests(m, newTestMeter(), 0, version, 50)

	for grant, want := range map[cluster.Grant]string{
		"admin":         "blog_web " + version + " 1 0, shop_web " + version + " 1 5",
		"operator:shop": "shop_web " + version + " 1 5",
		"viewer:shop":   "shop_web #1 1 5",
		"viewer:other":  "",
	} {
		res, err := m.Requests(roles.WithPerson(t.Context(), roles.Person{Grants: []cluster.Grant{grant}}), "")
		if err != nil {
			t.Fatal(err)
		}

		var got []string
		for _, s := range res.Services {
			for _, v := range s.Versions {
				got = append(got, fmt.Sprint(s.Name, " ", v.Version, " ", v.Tasks, " ", v.PerSecond))
			}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%s: got %q, want %q", grant, got, want)
		}
		if len(res.Missing) != 1 || !strings.Contains(res.Missing[0].Why, "has not reached") {
			t.Errorf("%s: missing %v, want the silent edge", grant, res.Missing)
		}
	}
}

func TestCanariesHaveAHistoryThatEndsWithTheService(t *testing.T) {
	m, sw, version := newCountingManager(t)
	meter := newTestMeter()
	want := func(want string) {
		t.Helper()
		q := usage.Query{Of: usage.Canaries, Since: firstRound, Now: roundsBefore(firstRound, -4)}
		all, err := m.cfg.History.Query(t.Context(), q)
		got := ""
		for _, s := range all {
			got += fmt.Sprint(s.Name, s.Values["requests"])
		}
		if err != nil || got != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
	}

	reportRequests(m, meter, 0, version, 0)
	plantest.Change(sw, "shop", func(s *cluster.Service) { s.Canary = &cluster.Canary{StartedAt: firstRound} })
	reportRequests(m, meter, 1, version, 10)
	plantest.Change(sw, "shop", func(s *cluster.Service) { s.Canary = nil })
	reportRequests(m, meter, 2, version, 30)
	reportRequests(m, meter, 3, version, 30)
	want("shop_web[NaN 1 2 NaN]")

	if _, err := sw.Store.Update(t.Context(), func(tx *store.Tx) error {
		svc, _ := store.Get[*cluster.Service](tx.Snapshot, "shop")
		tx.Write(store.Delete(svc))
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	reportRequests(m, meter, 4, version, 30)
	want("")
}

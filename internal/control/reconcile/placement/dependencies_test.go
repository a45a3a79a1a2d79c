package placement_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// A task stays pending until its service's dependencies are met.
func TestATaskWaits(t *testing.T) {
	s := plantest.New(t)
	s.Node("n1")
	s.Service("db", 1, func(v *cluster.Service) { v.Spec.Name = "shop_db" })
	s.Service("web", 1, func(v *cluster.Service) {
		v.Spec.Labels = map[string]string{cluster.LabelStack: "shop", "shoal.depends-on": "db:service_healthy,mq"}
	})
	task := &cluster.Task{}
	task.ID = "t"
	task.ServiceID = "web"
	task.Slot = 1
	task.Status.State = swarm.TaskStatePending
	task.DesiredState = swarm.TaskStateRunning
	s.Put(task)
	s.Settle(placement.Planner{})
	got := plantest.Get[*cluster.Task](s, "t")
	want := "waits for shop_db (healthy), mq (there is no such service)"
	if got.NodeID != "" || got.Status.Err != want {
		t.Fatalf("on %q, %q", got.NodeID, got.Status.Err)
	}

	e := placement.Explain(s.Store.Snapshot(), plantest.Get[*cluster.Service](s, "web"), s.Now)
	if len(e.Waiting) != 1 ||
		e.Waiting[0].Reason != got.Status.Err {
		t.Errorf("the explanation is %+v", e.Waiting)
	}

	old := plantest.Get[*cluster.Service](s, "web")
	plantest.Change(s, "web", func(v *cluster.Service) { v.Met = []string{"db (healthy)", "mq (started)"} })
	keys := (placement.Planner{}).Keys(s.Store.Snapshot(), store.Event{
		Kind: cluster.KindService,
		ID:   "web",
		Old:  old,
		New:  plantest.Get[*cluster.Service](s, "web"),
	})
	if len(keys) != 1 {
		t.Errorf("keys %v", keys)
	}

	s.Settle(placement.Planner{})
	if got := plantest.Get[*cluster.Task](s, "t"); got.NodeID != "n1" || got.Status.Err != "" {
		t.Errorf("on %q, %q", got.NodeID, got.Status.Err)
	}
}

package address_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/address"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestATaskIsStoppedOnlyWhenNobodySendsItConnections(t *testing.T) {
	begin := func(t *testing.T) (*plantest.Swarm, *cluster.Task, uint64) {
		s := plantest.New(t)
		putIngress(s, "10.0.0.0/24")
		s.Service("web", 1, publish(8080))
		s.Node("a")
		s.Node("b")
		s.Node("down", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
		task := putTask(s, "web")
		s.Settle(address.Planner{})
		plantest.Change(s, task.ID, func(t *cluster.Task) { t.NodeID, t.Status.State = "a", swarm.TaskStateRunning })
		if reload(s, task).Draining() {
			t.Fatal("a task that should run is draining")
		}

		plantest.Change(s, task.ID, func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
		return s, task, s.Store.Index()
	}
	t.Run("both nodes stop routing to it", func(t *testing.T) {
		s, task, stopped := begin(t)
		s.AppliedVersions["a"], s.AppliedVersions["b"] = stopped, stopped-1
		_, _, again := s.Plan(address.Planner{})
		if reload(s, task).Released || again.IsZero() {
			t.Fatalf("want the task to drain while node b routes to it; replan at %v", again)
		}

		s.AppliedVersions["b"] = stopped
		s.Settle(address.Planner{})
		if !reload(s, task).Released {
			t.Error("the task is still draining")
		}
	})
	t.Run("a node lags behind", func(t *testing.T) {
		s, task, stopped := begin(t)
		s.AppliedVersions["a"] = stopped
		s.Now = reload(s, task).UpdatedAt.Add(4 * time.Second)
		s.Settle(address.Planner{})
		if !reload(s, task).Released {
			t.Error("the task is still draining after the timeout")
		}
	})
}

func TestANodeThatComesBackIsWaitedFor(t *testing.T) {
	s := plantest.New(t)
	putIngress(s, "10.0.0.0/24")
	s.Service("web", 1, publish(8080))
	s.Node("a")
	s.Node("back", func(n *cluster.Node) { n.Status.State = swarm.NodeStateDown })
	task := putTask(s, "web")
	var p address.Planner
	s.Settle(p)
	id := cluster.ClaimAddr("ing", reload(s, task).Address("ing"))
	plantest.Change(s, task.ID, func(t *cluster.Task) { t.Status.State = swarm.TaskStateFailed })
	// The node reconnects with stale routes and is about to become ready.
	s.Heard["back"] = s.Now
	s.Settle(p)
	s.AppliedVersions["a"] = s.Store.Index()
	s.Settle(p)
	plantest.Get[*cluster.Claim](s, id)
	s.Heard["back"] = s.Now.Add(-time.Hour)
	s.Settle(p)
	if _, ok := store.Get[*cluster.Claim](s.Store.Snapshot(), id); ok {
		t.Error("a node that is gone for good keeps addresses from being used")
	}
}

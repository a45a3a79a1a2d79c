package placement_test

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestASleepingReplicaStaysWithItsFiles(t *testing.T) {
	for _, tc := range []struct {
		name        string
		change      func(*cluster.Node)
		isDisplaced bool
	}{
		{"active", func(*cluster.Node) {}, false},
		{"nearly full", func(n *cluster.Node) { n.DiskFull = 95 }, false},
		{"paused", func(n *cluster.Node) { n.Spec.Availability = swarm.NodeAvailabilityPause }, true},
	} {
		s := plantest.New(t)
		s.Node("other")
		s.Node("own", tc.change)
		svc := s.Service("web", 1)

		old := &cluster.Task{}
		old.ID, old.ServiceID, old.Slot, old.NodeID, old.Spec = "old", "web", 1, "own", svc.Spec.TaskTemplate
		old.DesiredState, old.Status.State = swarm.TaskStateRunning, swarm.TaskStateRunning
		s.Put(old)

		displaced, obstacle := placement.FindDisplaced(s.Store.Snapshot(), []*cluster.Service{svc}, s.Now)
		if (displaced != nil) != tc.isDisplaced {
			t.Errorf("%s: got the obstacle %q, want one: %v", tc.name, obstacle, tc.isDisplaced)
		}
		if tc.isDisplaced {
			continue
		}

		next := &cluster.Task{Resumes: true, Files: cluster.TaskFiles{From: "old"}}
		next.ID, next.ServiceID, next.Slot, next.Spec = "next", "web", 1, svc.Spec.TaskTemplate
		next.DesiredState, next.Status.State = swarm.TaskStateReady, swarm.TaskStatePending
		plantest.Change(s, "old", func(t *cluster.Task) { t.DesiredState = swarm.TaskStateShutdown })
		s.Put(next)
		s.Settle(placement.Planner{})

		if got := plantest.Get[*cluster.Task](s, "next").NodeID; got != "own" {
			t.Errorf("%s: got the node %q, want own", tc.name, got)
		}
	}
}

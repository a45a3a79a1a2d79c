package liveness_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// busySwarm reports that its managers have a backlog.
type busySwarm struct{ *plantest.Swarm }

func (busySwarm) HasBacklog() bool { return true }

func (busySwarm) MayBeMoving(*cluster.Node) bool { return false }

func TestABacklogPutsOffTheVerdictForAMinute(t *testing.T) {
	for silence, wantDown := range map[time.Duration]bool{time.Minute: false, 70 * time.Second: true} {
		s := plantest.New(t)
		s.Node("a")
		s.Heard["a"] = s.Now.Add(-silence)

		env := reconcile.Env{Now: s.Now, NewID: s.NewID, Observed: busySwarm{s}}
		plan := liveness.Planner{}.Plan(s.Store.Snapshot(), "a", env)
		if down := len(plan.Groups) > 0; down != wantDown || !plan.ReplanAt.After(s.Now) {
			t.Errorf("after %v: down = %v, want %v; looks again at %v", silence, down, wantDown, plan.ReplanAt)
		}
	}
}

package liveness_test

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// busySwarm reports its managers' troubles.
type busySwarm struct {
	*plantest.Swarm
	backlog bool
	deaf    time.Duration
}

func (s busySwarm) HasBacklog() bool { return s.backlog }

func (s busySwarm) DeafTime(string) time.Duration { return s.deaf }

func (busySwarm) MayBeMoving(*cluster.Node) bool { return false }

func TestBusyManagersPutOffTheVerdict(t *testing.T) {
	for _, tt := range []struct {
		silence, deaf     time.Duration
		backlog, wantDown bool
	}{
		{time.Minute, 0, true, false},
		{70 * time.Second, 0, true, true},
		{105 * time.Second, 100 * time.Second, false, false},
		{106 * time.Second, 100 * time.Second, false, true},
		{160 * time.Second, 100 * time.Second, true, false},
		{6 * time.Minute, 6 * time.Minute, false, true},
	} {
		s := plantest.New(t)
		s.Node("a")
		s.Heard["a"] = s.Now.Add(-tt.silence)

		env := reconcile.Env{Now: s.Now, NewID: s.NewID, Observed: busySwarm{s, tt.backlog, tt.deaf}}
		plan := liveness.Planner{}.Plan(s.Store.Snapshot(), "a", env)
		if down := len(plan.Groups) > 0; down != tt.wantDown || !plan.ReplanAt.After(s.Now) {
			t.Errorf("%+v: down = %v; looks again at %v", tt, down, plan.ReplanAt)
		}
	}
}

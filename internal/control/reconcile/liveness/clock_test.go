package liveness_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/liveness"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// skewedSwarm reports the same clock offset for every node.
type skewedSwarm struct {
	*plantest.Swarm
	offset time.Duration
}

func (c *skewedSwarm) ClockOffset(string) time.Duration { return c.offset }

func TestClockSkewIsReported(t *testing.T) {
	s := plantest.New(t)
	s.Node("a")
	s.Heard["a"] = s.Now
	c := &skewedSwarm{Swarm: s}
	for _, tt := range []struct {
		offset time.Duration
		want   string
	}{
		{0, ""},
		{10 * time.Minute, "the node's clock is 10m0s ahead of the managers': set them by NTP"},
		{9 * time.Minute, "the node's clock is 10m0s ahead of the managers': set them by NTP"}, // drift causes no write
		{0, ""},
		{-time.Minute, "the node's clock is 1m0s behind the managers': set them by NTP"},
	} {
		c.offset = tt.offset
		for range 2 {
			plan := liveness.Planner{}.Plan(s.Store.Snapshot(), "a", reconcile.Env{
				Now:      s.Now,
				NewID:    s.NewID,
				Observed: c,
			})
			if _, errs, err := s.Store.Propose(t.Context(), plan.Groups); err != nil || len(errs) > 1 {
				t.Fatal(errs, err)
			}
		}

		n := plantest.Get[*cluster.Node](s, "a")
		if n.Status.State != swarm.NodeStateReady || n.Status.Message != tt.want {
			t.Errorf("at %s: %+v", tt.offset, n.Status)
		}

		env := reconcile.Env{Now: s.Now, NewID: s.NewID, Observed: c}
		if plan := (liveness.Planner{}).Plan(s.Store.Snapshot(), "a", env); len(plan.Groups) != 0 {
			t.Errorf("at %s: planned again", tt.offset)
		}
	}
}

package reconcile_test

import (
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestServicesOfABurstArePlannedTogether(t *testing.T) {
	const gap = 100 * time.Millisecond
	s, f := plantest.New(t), &fakePlanner{}
	r := reconcile.NewRunner(reconcile.Config{
		Store:    s.Store,
		Observed: s,
		Planners: []reconcile.Planner{f},
		NewID:    cluster.NewID,
		BurstGap: gap,
		Log:      slog.New(slog.DiscardHandler),
	})
	defer r.Close()
	step(t, r, s.Now)

	// after runs a round d later, and checks the keys that it plans.
	after := func(d time.Duration, want ...reconcile.Key) time.Time {
		t.Helper()
		f.plans = nil
		s.Now = s.Now.Add(d)
		next := step(t, r, s.Now)
		if !slices.Equal(f.plans, want) {
			t.Fatalf("planned %q, want %q", f.plans, want)
		}
		return next
	}

	s.Service("first", 1)
	after(0, "first")
	s.Service("second", 1)
	after(gap / 2)
	s.Service("third", 1)
	putClaim(s, "other")
	if next := after(gap/2, "other"); !next.Equal(s.Now.Add(gap)) {
		t.Errorf("the next round is in %s", next.Sub(s.Now))
	}

	after(gap, "second", "third")
	s.Service("alone", 1)
	after(0, "alone")

	var endless []reconcile.Key
	for i := range 20 {
		s.Service(strconv.Itoa(10+i), 1)
		endless = append(endless, reconcile.Key(strconv.Itoa(10+i)))
		after(gap / 2)
	}

	after(gap/2, endless...)
}

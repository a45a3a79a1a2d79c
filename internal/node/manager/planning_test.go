package manager

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestHealthNamesPlanningProblems(t *testing.T) {
	s := plantest.New(t)
	s.Service("absurd", 1e9)
	s.Service("large", 15_000) // within the limit of 30 nodes
	for range 30 {
		s.Node(s.NewID())
	}

	report := &healthReport{
		Leader:     "a",
		NotBefore:  s.Now,
		NotAfter:   s.Now.Add(time.Hour),
		Now:        s.Now,
		Stall:      "stalled",
		receivedAt: s.Now,
	}
	h := assessHealth(s.Store.Snapshot(), []consensus.Server{{ID: "a", Voter: true}}, []*healthReport{report}, s.Now)
	if h.Status != shoalapi.StatusDegraded || len(h.Reasons) != 2 || h.Reasons[0] != "stalled" ||
		!strings.HasPrefix(h.Reasons[1],
			"service absurd asks for 1000000000 tasks, but this swarm holds at most 15000") {
		t.Errorf("%s: %q", h.Status, h.Reasons)
	}
}

func TestStoppingATermWaitsForEveryJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running atomic.Int32
		endsAfter := func(cleanup time.Duration) leaderJob {
			return func(ctx context.Context) {
				running.Add(1)
				defer running.Add(-1)

				<-ctx.Done()
				time.Sleep(cleanup)
			}
		}

		jobs := []leaderJob{func(context.Context) {}, endsAfter(0), endsAfter(time.Second), endsAfter(time.Millisecond)}
		stop := startTerm(t.Context(), func(context.Context) error { return nil }, jobs)
		synctest.Wait()
		if got := running.Load(); got != 3 {
			t.Errorf("%d jobs run after the first has returned, want 3", got)
		}

		stop()
		if got := running.Load(); got != 0 {
			t.Errorf("%d jobs run after the term, want none", got)
		}
	})
}

func TestNoJobRunsBeforeTheTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		neverCatchesUp := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		job := func(context.Context) { t.Error("a job ran on a leader that is behind") }

		stop := startTerm(t.Context(), neverCatchesUp, []leaderJob{job})
		synctest.Wait()
		stop()
	})
}

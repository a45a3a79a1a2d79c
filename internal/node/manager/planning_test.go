package manager

import (
	"strings"
	"testing"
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

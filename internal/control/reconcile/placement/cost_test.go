package placement_test

import (
	"fmt"
	"runtime"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

// A plan pays for the nodes once, and not once for each service.
func TestAServiceCostsTheSameOnManyNodes(t *testing.T) {
	allocated := func(nodes int) uint64 {
		s := plantest.New(t)
		for i := range nodes {
			s.Node(fmt.Sprint("n", i))
		}
		for i := range 600 {
			putTask(s, fmt.Sprint("service", i/2))
		}

		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		plan := placement.Planner{}.Plan(s.Store.Snapshot(), "", s.Env())
		runtime.ReadMemStats(&after)
		if len(plan.Groups) != 600 {
			t.Fatalf("got %d groups, want 600", len(plan.Groups))
		}
		s.Plan(placement.Planner{})
		for task := range store.List[*cluster.Task](s.Store.Snapshot()) {
			if task.NodeID == "" {
				t.Fatalf("task %s has no node: %s", task.ID, task.Status.Err)
			}
		}

		return after.TotalAlloc - before.TotalAlloc
	}

	if few, many := allocated(50), allocated(500); many > few*3/2 {
		t.Errorf("got %d bytes on 500 nodes, want at most 1.5 times the %d on 50", many, few)
	}
}

package volume_test

import (
	"fmt"
	"testing"

	"shoal.dev/shoal/internal/control/reconcile/volume"
)

// BenchmarkPlan plans a settled swarm of 100 nodes and 1,000 tasks with a volume each.
func BenchmarkPlan(b *testing.B) {
	for _, copies := range []string{"0", "1"} {
		b.Run("copies="+copies, func(b *testing.B) {
			f := newFixture(b)
			for i := range 100 {
				f.join(fmt.Sprint("n", i))
			}
			f.deploy("db", 1000, mounts("data{{.Task.Slot}}"), protected(copies, ""))

			snap := f.Store.Snapshot()
			for b.Loop() {
				volume.Planner{}.Plan(snap, "", f.Env())
			}
		})
	}
}

func TestSettledCopiesCostTheSameWithMoreNodes(t *testing.T) {
	allocations := func(nodes int) float64 {
		f := newFixture(t)
		var ids []string
		for i := range nodes {
			ids = append(ids, fmt.Sprint("n", i))
		}
		f.join(ids...)
		f.deploy("db", 10, mounts("data{{.Task.Slot}}"), protected("1", ""))

		snap := f.Store.Snapshot()
		return testing.AllocsPerRun(1, func() { volume.Planner{}.Plan(snap, "", f.Env()) })
	}

	if small, large := allocations(10), allocations(100); large > 1.1*small {
		t.Errorf("a plan allocates %v times with 10 nodes and %v times with 100, want the same", small, large)
	}
}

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

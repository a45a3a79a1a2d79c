package volume_test

import (
	"fmt"
	"slices"
	"testing"

	"shoal.dev/shoal/internal/control/reconcile/volume"
	"shoal.dev/shoal/internal/volume/homes"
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

func TestASlotsNeedIsFoundWithoutTheOtherSlots(t *testing.T) {
	allocations := func(slots int) float64 {
		f := newFixture(t, "a")
		f.deploy("db", uint64(slots), mounts("data{{.Task.Slot}}"))

		snap := f.Store.Snapshot()
		last, _ := snap.VolumeAt("a", fmt.Sprint("data", slots))
		if tasks := slices.Collect(snap.TasksInSlot("db", slots)); len(tasks) != 1 || tasks[0].Slot != slots {
			t.Errorf("slot %d has %v, want its one task", slots, tasks)
		}
		return testing.AllocsPerRun(1, func() { homes.Needs(snap, last) })
	}

	if small, large := allocations(5), allocations(50); large > small {
		t.Errorf("it allocates %v times with 5 slots and %v times with 50, want the same", small, large)
	}
}

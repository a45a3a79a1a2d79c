package sim_test

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/test/sim"
)

var (
	seed  = flag.Uint64("sim.seed", 0, "replay this seed only")
	seeds = flag.Uint64("sim.seeds", 200, "how many seeds to run")
)

// runSeed runs one seed in its own synctest bubble. Every fourth seed has late entries.
func runSeed(t *testing.T, seed uint64, o sim.Options) (stats sim.Stats, err error) {
	o.Late = seed%4 == 3
	synctest.Test(t, func(*testing.T) { stats, err = sim.Run(seed, o) })
	return stats, err
}

func TestSimulator(t *testing.T) {
	if *seed != 0 {
		_, err := runSeed(t, *seed, sim.Options{})
		if err != nil {
			t.Fatal(err)
		}

		return
	}

	shards := uint64(runtime.GOMAXPROCS(0))
	var mu sync.Mutex
	var sum sim.Stats
	t.Run("seeds", func(t *testing.T) {
		for shard := range shards {
			t.Run(fmt.Sprint(shard), func(t *testing.T) {
				t.Parallel()
				for s := shard + 1; s <= *seeds; s += shards {
					stats, err := runSeed(t, s, sim.Options{})
					if err != nil {
						t.Fatal(err)
					}

					mu.Lock()
					sum.Add(stats)
					mu.Unlock()
				}
			})
		}
	})

	t.Logf("%d seeds: %+v", *seeds, sum)

	counts := []int{
		sum.Conflicts, sum.Downs, sum.Failed, sum.Updated, sum.Paused, sum.Rollbacks,
		sum.Runs, sum.Completed, sum.Scheduled, sum.Skipped, sum.Moved, sum.Scaled,
	}
	if *seeds >= 200 && (slices.Contains(counts, 0) || sum.Leaders < int(*seeds)*2) {
		t.Error("the runs exercised too little to be meaningful")
	}
}

// One long run makes all features interact: every mode, updates, pauses, rollbacks, drains, node losses and
// elections.
func TestALongRunHasEverything(t *testing.T) {
	stats, err := runSeed(t, 1, sim.Options{Steps: 3000})
	if err != nil {
		t.Fatal(err)
	}

	for name, n := range map[string]int{
		"replicated services": stats.Modes[0], "global services": stats.Modes[1], "replicated jobs": stats.Modes[2], "global jobs": stats.Modes[3],
		"updated tasks": stats.Updated, "paused updates": stats.Paused, "rollbacks": stats.Rollbacks, "drained nodes": stats.Drained,
		"relabeled nodes": stats.Relabeled, "lost nodes": stats.Downs, "leaders after the first": stats.Leaders - 1,
		"failed tasks": stats.Failed, "runs of jobs": stats.Runs, "scheduled runs": stats.Scheduled,
	} {
		if n == 0 {
			t.Errorf("no %s: %+v", name, stats)
		}
	}
}

// Replaying a seed must reproduce its run exactly.
func TestARunIsRepeatable(t *testing.T) {
	for s := uint64(1); s <= 5; s++ {
		a, errA := runSeed(t, s, sim.Options{Planners: plannersWithoutReap(t)})
		b, errB := runSeed(t, s, sim.Options{Planners: plannersWithoutReap(t)})
		if a != b || fmt.Sprint(errA) != fmt.Sprint(errB) {
			t.Fatalf("seed %d: %+v and %+v\n%v\n\n%v", s, a, b, errA, errB)
		}
	}
}

// plannersWithoutReap makes runs fail, so that they leave a trace to compare.
func plannersWithoutReap(t *testing.T) []reconcile.Planner {
	t.Helper()
	return slices.DeleteFunc(planners.All(), func(p reconcile.Planner) bool { return p.Name() == "reap" })
}

package sim_test

import (
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/hooks"
	"shoal.dev/shoal/test/sim"
)

// runSeeds runs a share of the seeds, or the one to replay.
func runSeeds(t *testing.T, share uint64, run func(seed uint64) (sim.Stats, error)) (sum sim.Stats) {
	first, last := uint64(1), *seeds/share
	if *seed != 0 {
		first, last = *seed, *seed
	}

	for s := first; s <= last; s++ {
		stats, err := run(s)
		if err != nil {
			t.Fatal(err)
		}
		sum.Add(stats)
	}
	return sum
}

func TestSimulatorWithSteps(t *testing.T) {
	sum := runSeeds(t, 20, func(s uint64) (sim.Stats, error) {
		return runSeed(t, s, sim.Options{Hooks: true, Steps: 300})
	})

	t.Logf("%d steps, %d pauses, %d rollbacks, %d lost nodes", sum.Steps, sum.Paused, sum.Rollbacks, sum.Downs)
	if *seed == 0 && *seeds >= 200 && slices.Contains([]int{sum.Steps, sum.Paused, sum.Rollbacks, sum.Downs}, 0) {
		t.Error("the runs exercised too little to be meaningful")
	}
}

func TestSimulatorWithStepsOnVolumes(t *testing.T) {
	runSeeds(t, 100, func(s uint64) (sim.Stats, error) { // a multiple of four has no late entries
		return runSeed(t, 4*s, sim.Options{Hooks: true, Volumes: true})
	})
}

// carelessHold ends a hold when its step fails.
type carelessHold struct{ hooks.Planner }

func (p carelessHold) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	plan := p.Planner.Plan(snap, key, env)
	for _, g := range plan.Groups {
		if s, ok := g.Changes[0].Value.(*cluster.Service); ok && s.HookWait != nil && s.HookWait.Failed {
			s.HookWait, s.UpdateStatus = nil, nil
		}
	}
	return plan
}

func TestASkippedStepIsCaught(t *testing.T) {
	all := planners.All()
	all[slices.Index(all, reconcile.Planner(hooks.Planner{}))] = carelessHold{}

	for s := range uint64(20) {
		_, err := runSeed(t, s, sim.Options{Hooks: true, Planners: all})
		if err != nil && strings.Contains(err.Error(), "have succeeded") {
			return
		}
	}
	t.Error("no run noticed a task without its steps")
}

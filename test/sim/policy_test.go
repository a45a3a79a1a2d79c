package sim_test

import (
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/placement"
	"shoal.dev/shoal/test/sim"
)

func TestSimulatorWithPolicies(t *testing.T) {
	runSeeds(t, 20, func(s uint64) (sim.Stats, error) { return runSeed(t, s, sim.Options{Policies: true, Steps: 200}) })
}

// generousPlacement confirms the node of every global task.
type generousPlacement struct{ placement.Planner }

func (p generousPlacement) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	plan := p.Planner.Plan(snap, key, env)
	for _, g := range plan.Groups {
		if t := g.Changes[0].Value.(*cluster.Task); t.Global && strings.Contains(t.Status.Err, "policy") {
			t.Status.State = "assigned"
		}
	}
	return plan
}

func TestAnExceededTotalIsCaught(t *testing.T) {
	all := planners.All()
	all[slices.Index(all, reconcile.Planner(placement.Planner{}))] = generousPlacement{}

	for s := range uint64(40) {
		_, err := runSeed(t, s, sim.Options{Policies: true, Steps: 200, Planners: all})
		if err != nil && strings.Contains(err.Error(), "beyond the total") {
			return
		}
	}
	t.Error("no run noticed a task beyond its policy's total")
}

package sim_test

import (
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/test/sim"
)

func TestSimulatorWithCanaries(t *testing.T) {
	sum := runSeeds(t, 40, func(s uint64) (sim.Stats, error) {
		return runSeed(t, s, sim.Options{Canaries: true, Steps: 400})
	})

	t.Logf("%d promoted, %d rolled back, %d lost nodes", sum.Promoted, sum.Condemned, sum.Downs)
	if *seed == 0 && *seeds >= 200 && slices.Contains([]int{sum.Promoted, sum.Condemned, sum.Downs}, 0) {
		t.Error("the runs exercised too little to be meaningful")
	}
}

// hastyService gives every new task the service's latest template.
type hastyService struct{ service.Planner }

func (p hastyService) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	plan := p.Planner.Plan(snap, key, env)
	svc, ok := store.Get[*cluster.Service](snap, string(key))
	for _, g := range plan.Groups {
		for _, c := range g.Changes {
			if t, isTask := c.Value.(*cluster.Task); ok && svc.InCanaryPhase() && isTask && c.Expect == 0 {
				t.Spec = svc.Spec.TaskTemplate
			}
		}
	}
	return plan
}

func TestASkippedTrialIsCaught(t *testing.T) {
	all := planners.All()
	all[slices.Index(all, reconcile.Planner(service.Planner{}))] = hastyService{}

	for s := range uint64(20) {
		_, err := runSeed(t, s, sim.Options{Canaries: true, Steps: 400, Planners: all})
		if err != nil && strings.Contains(err.Error(), "before its promotion") {
			return
		}
	}
	t.Error("no run noticed a replica with a template on trial")
}

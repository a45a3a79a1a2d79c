package reconcile

import (
	"slices"

	"shoal.dev/shoal/internal/cluster/store"
)

// duringRestore names the planners that a restore needs. None of them makes a task.
var duringRestore = []string{"clock", "liveness", "address", "restore", "volume", "images"}

// planUnlessSealed returns a planner's plan, or none if a restore or a drill rules it out. The end of a restore asks
// for [Plan.ReplanAll].
func planUnlessSealed(p Planner, snap *store.Snapshot, key Key, env Env) Plan {
	sw := snap.Swarm()
	if sw.IsRestoring() && !slices.Contains(duringRestore, p.Name()) || sw.IsDrill() && p.Name() == "schedule" {
		return Plan{}
	}
	return p.Plan(snap, key, env)
}

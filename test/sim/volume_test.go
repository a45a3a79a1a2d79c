package sim_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/volume"
	"shoal.dev/shoal/test/sim"
)

func runVolumes(t *testing.T, seed uint64, all []reconcile.Planner) (stats sim.Stats, err error) {
	opts := sim.Options{Volumes: true, Compose: seed%2 == 0, Planners: all}
	synctest.Test(t, func(*testing.T) { stats, err = sim.Run(seed, opts) })
	return stats, err
}

func TestSimulatorWithVolumes(t *testing.T) {
	first, last := uint64(1), *seeds/40
	if *seed != 0 {
		first, last = *seed, *seed
	}

	var sum sim.Stats
	for s := first; s <= last; s++ {
		stats, err := runVolumes(t, s, nil)
		if err != nil {
			t.Fatal(err)
		}
		sum.Add(stats)
	}

	t.Logf("%d writes, %d volumes moved, %d recovered", sum.Writes, sum.Rehomed, sum.Recovered)
	if last-first >= 4 && (sum.Rehomed == 0 || sum.Recovered == 0 || sum.TakenVIPs == 0) {
		t.Error("the runs exercised too little to be meaningful")
	}
}

// impatientPlanner recovers volumes without waiting for their leases.
type impatientPlanner struct{ volume.Planner }

type expiredLeases struct{ reconcile.Observed }

func (expiredLeases) RefusedFor(string) time.Duration { return time.Hour }

func (p impatientPlanner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	env.Observed = expiredLeases{env.Observed}
	return p.Planner.Plan(snap, key, env)
}

func TestASecondWriterIsCaught(t *testing.T) {
	all := planners.All()
	all[slices.Index(all, reconcile.Planner(volume.Planner{}))] = impatientPlanner{}

	for s := range uint64(20) {
		if _, err := runVolumes(t, s, all); err != nil && strings.Contains(err.Error(), "but its home is") {
			return
		}
	}
	t.Error("no run noticed that two nodes write")
}

//go:build !race

package main

import (
	"testing"

	"shoal.dev/shoal/test/exposure"
	"shoal.dev/shoal/test/sim/swarm"
	"shoal.dev/shoal/test/testsize"
)

// TestALockStaysUntilItIsUnlocked runs the property test of package exposure. SHOAL_SEED and -stacks.seeds choose
// other seeds.
func TestALockStaysUntilItIsUnlocked(t *testing.T) {
	const steps = 12

	count := uint64(4)
	switch {
	case *seedCount > 0:
		count = *seedCount
	case testsize.IsFull():
		count = 50
	case testing.Short():
		count = 1
	}

	var counts exposure.Counts
	client := newSimulatedClient(t)
	hasPlayedAll := playSeeds(t, count, func(t *testing.T, seed uint64) {
		counts.Add(swarm.CheckExposure(t, client, seed, steps))
	})

	t.Logf("%+v", counts)
	rarest := min(counts.UnlockFlags, counts.UnlockCommands, counts.RolledBack, counts.Restored,
		counts.DeployedAsDocker)
	if hasPlayedAll && count >= 4 && rarest == 0 {
		t.Errorf("got %+v, want seeds that try each rule", counts)
	}
}

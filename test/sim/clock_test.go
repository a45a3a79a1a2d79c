package sim_test

import (
	"testing"

	"shoal.dev/shoal/test/sim"
)

func TestTheSwarmSettlesAfterAClockJump(t *testing.T) {
	for seed := range max(*seeds/40, 6) {
		if _, err := runSeed(t, seed+1, sim.Options{ClockJump: true, Volumes: seed%3 == 0}); err != nil {
			t.Errorf("%.300s", err)
		}
	}
}

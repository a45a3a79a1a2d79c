package sim_test

import (
	"testing"

	"shoal.dev/shoal/test/sim"
)

func TestSimulatorBehindNAT(t *testing.T) {
	runSeeds(t, 20, func(s uint64) (sim.Stats, error) {
		stats, err := runSeed(t, s, sim.Options{NAT: true, Nodes: 9})
		if err == nil && stats.Relayed == 0 {
			t.Errorf("seed %d has relayed nothing", s)
		}
		return stats, err
	})
}

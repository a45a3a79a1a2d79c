package manager

import (
	"testing"

	"shoal.dev/shoal/internal/edge/floating"
)

func TestALeaderHoldsNoAddressUntilItsRecordsAreCurrent(t *testing.T) {
	first := newTestSwarm(t)
	first.stop()

	m := startManager(t, first.cfg)
	waitUntil(t, "it leads again", m.raft.IsLeader)
	if role := m.floatingRole(); role != floating.Leaderless {
		t.Errorf("its role is %d", role)
	}

	stop := startTerm(t.Context(), m.takeOver, m.leaderJobs())
	defer stop()

	waitUntil(t, "it has caught up", func() bool { return m.floatingRole() == floating.SoleManager })
}

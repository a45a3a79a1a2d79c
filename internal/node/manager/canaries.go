package manager

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/canaryscore"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/reconcile/service"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/lib/verdict"
)

var _ service.CanaryObserver = observer{}

func (o observer) CanaryStanding(svc *cluster.Service) verdict.Standing {
	return o.manager.CanaryStanding(svc)
}

// CanaryStanding returns how the service's canaries have done so far. It is zero unless this manager is the leader.
func (m *Manager) CanaryStanding(svc *cluster.Service) verdict.Standing {
	if board := m.canaries.Load(); board != nil {
		return board.Standing(svc)
	}
	return verdict.Standing{}
}

// scoreCanaries adds the round that began at start to the leader's trials, and has their services planned at once.
func (m *Manager) scoreCanaries(start time.Time, requests usage.RequestSums, reports map[string]*nodeReport) {
	board, runner := m.canaries.Load(), m.runner.Load()
	if board == nil || runner == nil {
		return
	}

	scored := board.Score(m.store.Snapshot(), canaryscore.Round{
		End:      start.Add(usage.Interval),
		Requests: requests,
		Reported: func(nodeID string) bool { return reports[nodeID] != nil },
	})
	for _, id := range scored {
		runner.Poke(service.Planner{}.Name(), reconcile.Key(id))
	}
}

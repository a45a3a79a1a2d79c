package alertrules

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// serviceExited watches what looks like a server but counts as done, such as a database that has exited with 0. A
// service that is known to be a server, because it has a route for example, is down instead.
func serviceExited(w *World, s *service) Verdict {
	if s.Running > 0 {
		return fine("runs again")
	}

	hasCompleted := slices.ContainsFunc(s.Slots, func(slot status.Slot) bool {
		return slot[0].Status.State == swarm.TaskStateComplete
	})
	isDone := s.Wanted == 0 && hasCompleted && !status.RestartsAlways(&s.Service.Service)
	if !isDone || !w.looksLikeServer(s.Service) {
		return fine("no longer counts as exited")
	}

	return problem("has exited with code 0 and is not restarted").because(fmt.Sprintf(
		"it has a port or a health check: set 'restart: always', or the label %s=false if it is meant to end",
		cluster.LabelReadyPort))
}

func (w *World) looksLikeServer(s *cluster.Service) bool {
	isReachable := len(cluster.PortsOf(&s.Spec)) > 0 || cluster.HasHealthCheck(&s.Spec)
	if !isReachable || cluster.IsJob(&s.Spec) || !cluster.WaitsForPorts(s.Spec.Labels) {
		return false
	}

	// A migration often shares the application's settings, including the health check.
	for _, other := range w.services {
		for _, d := range other.Dependencies() {
			if d.MustComplete() && slices.Contains(d.CandidateNames(other.Spec.Labels), s.Spec.Name) {
				return false
			}
		}
	}
	return true
}

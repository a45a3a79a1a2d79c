package status

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// overlapHint follows the cause of a failure. Shoal does not try the other order by itself.
const overlapHint = "Shoal started the new task beside the old one. If the program allows only one instance, " +
	"set deploy.update_config.order to stop-first."

// ExplainOverlap returns a hint if a service's new task has failed, or is not ready, beside the old one, and Shoal
// has chosen to start it first. Otherwise it returns "".
func ExplainOverlap(snap Records, s *cluster.Service) string {
	isChosen := cluster.DefaultsToStartFirst(&s.Spec) && (s.Spec.UpdateConfig == nil || s.Spec.UpdateConfig.Order == "")
	if !isChosen || s.Replicas() > 1 { // replicas show that the program allows several instances
		return ""
	}

	tasks := slices.Collect(snap.TasksByService(s.ID))
	for _, t := range tasks {
		isBeside := func(old *cluster.Task) bool {
			if old.MatchesService(s) || slotOf(old) != slotOf(t) || old.RunningAt.IsZero() {
				return false
			}
			return !old.Ended() || (!t.RunningAt.IsZero() && old.EndedAt.After(t.RunningAt))
		}
		if t.MatchesService(s) && mayLackALock(t) && slices.ContainsFunc(tasks, isBeside) {
			return overlapHint
		}
	}
	return ""
}

// FindOverlapHint returns the hint of [ExplainOverlap] that the status of a failed update carries, or "".
func FindOverlapHint(u *swarm.UpdateStatus) string {
	if cluster.ParseUpdateMessage(u).Detail != overlapHint {
		return ""
	}
	return overlapHint
}

// mayLackALock reports whether a task's program has exited or hangs, and its node knows no other cause.
func mayLackALock(t *cluster.Task) bool {
	hasExited := t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateComplete
	if !hasOwnCause(t) {
		return hasExited && t.HasStarted()
	}

	isUnready := t.Finding.Kind == cluster.FindingNotListening || t.Finding.Kind == cluster.FindingHealthCheck
	return isUnready && (hasExited || t.Status.State == swarm.TaskStateStarting)
}

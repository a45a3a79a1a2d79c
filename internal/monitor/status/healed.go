package status

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// HasHealedRestart reports whether the service's update is paused only because a task failed during a restart, and all
// replicas have been restarted and are up by now. As in Docker, the update stays paused until the next change.
func HasHealedRestart(snap Records, s *cluster.Service, now time.Time) bool {
	if !HasUpdateState(&s.Service, swarm.UpdateStatePaused) || s.SpecBeforeUpdate() == nil || s.KeepsPrevious() {
		return false
	}

	previous := *s.SpecBeforeUpdate()
	wasRestarted := s.WasOnlyOperated || previous.TaskTemplate.ForceUpdate != s.Spec.TaskTemplate.ForceUpdate
	previous.TaskTemplate.ForceUpdate = s.Spec.TaskTemplate.ForceUpdate
	if !wasRestarted || cluster.IsJob(&s.Spec) || !cluster.SameTasks(&previous, &s.Spec) {
		return false
	}

	judged := FromRecords(snap, s)
	judged.IgnoreUpdate()
	return Judge(judged, now, Patience{}).State == Up
}

package transition

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// This file has the transitions of the service planner, which replaces the tasks.

// Begin starts to replace the outdated tasks of a steady service.
func Begin(s *cluster.Service, now time.Time) {
	s.UpdateStatus = newStatus(swarm.UpdateStateUpdating, string(cluster.UpdateInProgress), now)
}

// Annotate replaces the message of an update or a rollback that is under way.
func Annotate(s *cluster.Service, message cluster.UpdateMessage) {
	setState(s, s.UpdateStatus.State, message)
}

// Pause stops an update or a rollback in which too many tasks have failed.
func Pause(s *cluster.Service, message cluster.UpdateMessage) {
	state := swarm.UpdateStatePaused
	if IsRollback(s) {
		state = swarm.UpdateStateRollbackPaused
	}
	setState(s, state, message)
}

// Complete ends an update or a rollback that has replaced all tasks.
func Complete(s *cluster.Service, now time.Time) {
	state, message := swarm.UpdateStateCompleted, cluster.UpdateMessage{Reason: cluster.UpdateCompleted}
	if IsRollback(s) {
		state, message.Reason = swarm.UpdateStateRollbackCompleted, cluster.RollbackCompleted
	}

	// A rollback after a failed hook or canary has nothing to replace, and is over before any client has read its
	// reason.
	if earlier := cluster.ParseUpdateMessage(s.UpdateStatus); earlier.Reason == cluster.UpdateRolledBack {
		message.Detail = earlier.Detail
	}
	if s.Canary != nil {
		message.Detail = s.Canary.Promotion
	}

	setState(s, state, message)
	s.UpdateStatus.CompletedAt = &now
}

func setState(s *cluster.Service, state swarm.UpdateState, message cluster.UpdateMessage) {
	s.UpdateStatus = new(*s.UpdateStatus)
	s.UpdateStatus.State, s.UpdateStatus.Message = state, message.String()

	// Promoted canaries serve only while the other tasks are being replaced.
	if state != swarm.UpdateStateUpdating {
		s.Canary = nil
	}
}

// Forget lets a steady service start like a new one, without a spec to which its failure action could return.
func Forget(s *cluster.Service) { s.PreviousSpec, s.UpdateStatus = nil, nil }

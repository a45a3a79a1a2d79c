package store

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// IsStranded reports whether a service's task was shut down on a node that is down, was last seen running, and has no
// successor on any node. Such a task may be taken back when its node returns.
func (s *Snapshot) IsStranded(t *cluster.Task) bool {
	if t.DesiredState != swarm.TaskStateShutdown || t.Status.State != swarm.TaskStateRunning {
		return false
	}
	if t.Data == cluster.DataSuperseded {
		return false
	}
	if n, ok := Get[*cluster.Node](s, t.NodeID); !ok || !n.IsDownFor(t.ID) {
		return false
	}

	claim, ok := Get[*cluster.Claim](s, t.SlotClaim())
	if !ok {
		return false
	}

	owner, ok := Get[*cluster.Task](s, claim.Owner)
	return ok && (owner.ID == t.ID || owner.NodeID == "" && owner.WantsToRun())
}

// MayBeRunning reports whether it is worth waiting for the task to stop: it has not terminated, and is assigned to a
// node that is not down.
func (s *Snapshot) MayBeRunning(t *cluster.Task) bool {
	if !t.OccupiesNode() {
		return false
	}

	n, ok := Get[*cluster.Node](s, t.NodeID)
	return ok && !n.IsDownFor(t.ID)
}

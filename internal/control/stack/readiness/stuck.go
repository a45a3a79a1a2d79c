package readiness

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// FailsItsRoute reports whether a task's node has given up waiting for its answer.
func FailsItsRoute(t *cluster.Task) bool {
	return IsOverdue(t) && t.Finding.Kind == cluster.FindingRoute
}

// IsOverdue reports whether a task still runs, although its node has found it unready for too long.
func IsOverdue(t *cluster.Task) bool {
	return t.Finding != nil && t.Finding.IsOverdue && t.WantsToRun() && !t.Ended()
}

// IsIdle reports whether a task that is not ready has stopped working toward that. A task with an outbound connection
// may be waiting for its migration, unless it has already opened its port in the wrong place.
func IsIdle(snap *store.Snapshot, t *cluster.Task) bool {
	return t.Startup.IsIdle || (t.Startup.IsOnlyConnected && ListensElsewhere(snap, t))
}

// RestsOnOtherPort reports whether a starting task has stopped working, and listens on another port than it should.
func RestsOnOtherPort(snap *store.Snapshot, t *cluster.Task) bool {
	return t.Startup.IsResting && IsStarting(t) && ListensElsewhere(snap, t)
}

// IsStarting reports whether a task's container runs, and is not ready yet.
func IsStarting(t *cluster.Task) bool {
	return t.WantsToRun() && t.Status.State == swarm.TaskStateStarting
}

// ListensElsewhere reports whether a task misses a port, and listens where the service's last ready task did not.
func ListensElsewhere(snap *store.Snapshot, t *cluster.Task) bool {
	if t.Finding == nil || (t.Finding.Kind != cluster.FindingWrongPort && t.Finding.Kind != cluster.FindingLoopback) {
		return false
	}

	// A port for metrics or a debugger opens before the migrations, but the last ready task had that port too.
	tasks := slices.SortedFunc(snap.TasksByService(t.ServiceID), status.NewestFirst)
	i := slices.IndexFunc(tasks, func(other *cluster.Task) bool { return !other.RunningAt.IsZero() })
	return i >= 0 && t.HasNewListener(tasks[i])
}

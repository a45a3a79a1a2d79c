package reconcile

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// RequestObserver is an optional interface of an [Observed].
type RequestObserver interface {
	// BusyTasks returns the IDs of the tasks that the node's edge no longer routes to, but still has open requests
	// with. The list is at least as recent as an earlier result of [Observed.Applied].
	BusyTasks(nodeID string) []string
}

// LongestStop returns how long a task may run on after it was told to stop. Its open requests get one grace period
// before the stop signal, and the program gets another after it.
func LongestStop(t *cluster.Task) time.Duration {
	if len(t.NetworksAttachments) == 0 { // the edge cannot reach it
		return t.StopGracePeriod()
	}
	return 2 * t.StopGracePeriod()
}

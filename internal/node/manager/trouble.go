package manager

import (
	"fmt"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// troubleBeyondManagers returns warnings about what the health of the managers leaves out, so that its "ok" is not
// taken for that of the whole swarm.
func troubleBeyondManagers(snap *store.Snapshot, now time.Time) (warnings []string) {
	down, firing := 0, 0
	for n := range store.List[*cluster.Node](snap) {
		inUse := n.Spec.Availability != swarm.NodeAvailabilityDrain && n.Status.Message != cluster.NodeLeftMessage
		if inUse && n.ManagerStatus == nil && n.Status.State == swarm.NodeStateDown {
			down++
		}
	}
	for _, a := range snap.Alerts(now, false).Alerts {
		if a.Firing() && a.EndedAt.IsZero() {
			firing++
		}
	}

	if down > 0 {
		warnings = append(warnings, fmt.Sprintf("%s down; see: shoal node ls", text.Count(down, "worker")))
	}
	if firing > 0 {
		warnings = append(warnings, fmt.Sprintf("%s firing; see: shoal alert ls", text.Count(firing, "alert")))
	}
	return warnings
}

package dryrun

import (
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/drain"
)

// diffNodes returns the changes to nodes. The notes of a drain say what goes down, and what stays behind.
func (c comparison) diffNodes() ([]shoalapi.DryRunChange, error) {
	out, err := diffRecords(c, "node", func(n *cluster.Node) (string, any) { return n.Description.Hostname, n.Spec })
	for i, change := range out {
		if isDrained(c.after, change.ID) && !isDrained(c.before, change.ID) {
			out[i].Notes = drain.Forecast(c.after, change.ID, time.Now())
		}
	}
	return out, err
}

func isDrained(snap *store.Snapshot, nodeID string) bool {
	n, exists := store.Get[*cluster.Node](snap, nodeID)
	return exists && n.Spec.Availability == swarm.NodeAvailabilityDrain
}

// staysBehind reports whether a drain leaves a volume where it is for now, as that of a job between its runs.
func staysBehind(snap *store.Snapshot, v *cluster.Volume) bool {
	return isDrained(snap, v.Home) && slices.Contains(drain.FindRemains(snap, v.Home).Idle, v.Name)
}

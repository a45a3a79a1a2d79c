package liveness

import (
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/volume/homes"
)

const stoppedMessage = "the daemon was stopped: its tasks go on serving for two minutes"

// currentStop returns the clean stop after which the node has not been heard from, if there is one.
func currentStop(snap *store.Snapshot, n *cluster.Node, env reconcile.Env) (stop cluster.NodeStop, ok bool) {
	stops, ok := env.Observed.(reconcile.StopObserver)
	if !ok {
		return stop, false
	}

	at, announced := stops.StoppedAt(n.ID)
	_, heard := env.Observed.LastHeard(n.ID)
	timeout := HeartbeatTimeout(heartbeatPeriod(snap.Swarm()))
	switch {
	case !announced:
		return n.Stop, n.IsStopped() && !heard // an earlier leader has recorded it
	case n.Status.State == swarm.NodeStateDown, n.IsStopped() && at.Sub(n.Stop.At) < timeout:
		return n.Stop, true
	}

	// An announcement from long before this term may have been followed by heartbeats that only others have seen.
	isCurrent := at.After(env.Observed.LeaderSince().Add(-timeout))
	return cluster.NodeStop{At: at}, isCurrent
}

// planStop plans the status of a node whose daemon has stopped.
func planStop(snap *store.Snapshot, n *cluster.Node, stop cluster.NodeStop, env reconcile.Env) reconcile.Plan {
	silence := env.Now.Sub(stop.At)
	overdue := silence >= HeartbeatTimeout(heartbeatPeriod(snap.Swarm()))
	switch {
	case n.Status.State == swarm.NodeStateDown:
		return reconcile.Plan{}
	case overdue && silence >= cluster.StopAllowance:
		return planStatus(n, swarm.NodeStateDown, "the daemon was stopped and has not returned", "not back in time")
	case overdue && n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return planStatus(n, swarm.NodeStateDown, "the daemon was stopped", "a drain cannot wait for its daemon")
	case overdue && env.Observed.(reconcile.StopObserver).MachineLost(n.ID):
		return planStatus(n, swarm.NodeStateDown, "the daemon was stopped, then the machine", "its machine is lost")
	case overdue && stop.Lost == nil:
		stop.Lost = leasedOn(snap, n)
	}

	message := stoppedMessage
	if len(stop.Lost) > 0 {
		message += ", except those under a volume's lease"
	}
	if n.IsStopped() && n.Status.Message == message && n.Stop.At.Equal(stop.At) {
		return reconcile.Plan{}
	}

	c := n.Clone().(*cluster.Node)
	c.Status.State, c.Status.Message = swarm.NodeStateDisconnected, message
	c.Stop = stop
	return reconcile.Plan{Groups: []store.Group{{Why: "its daemon stops", Changes: []store.Change{store.PutState(c)}}}}
}

// leasedOn returns the IDs of the node's leased volumes, of the tasks that use them, and of those tasks' other volumes.
func leasedOn(snap *store.Snapshot, n *cluster.Node) []string {
	volumes := map[string]*cluster.Volume{} // by name
	for v := range snap.VolumesByHome(n.ID) {
		volumes[v.Name] = v
	}

	lost := map[string]bool{}
	for _, v := range volumes {
		if v.Lease == "" {
			continue
		}

		lost[v.ID] = true
		for _, t := range homes.TasksWith(snap, n.ID, v.Name) {
			if t.Ended() {
				continue
			}

			lost[t.ID] = true
			for _, name := range homes.Names(t) {
				if other := volumes[name]; other != nil {
					lost[other.ID] = true
				}
			}
		}
	}

	return slices.Sorted(maps.Keys(lost))
}

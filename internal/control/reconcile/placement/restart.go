package placement

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// FindStranded rehearses a stop of all tasks of the services, and a start with their present specs. It returns a
// running task whose successor would get no node, and the reason, or nil.
func FindStranded(snap *store.Snapshot, services []*cluster.Service, now time.Time) (_ *cluster.Task, obstacle string) {
	return rehearseRestart(snap, services, now, (*placer).findObstacle)
}

// FindDisplaced is like [FindStranded], but each successor needs its predecessor's node, which has the replica's files.
func FindDisplaced(
	snap *store.Snapshot,
	services []*cluster.Service,
	now time.Time,
) (_ *cluster.Task, obstacle string) {
	return rehearseRestart(snap, services, now, (*placer).findObstacleInPlace)
}

func rehearseRestart(
	snap *store.Snapshot,
	services []*cluster.Service,
	now time.Time,
	findObstacle func(pl *placer, next, old *cluster.Task) string,
) (_ *cluster.Task, obstacle string) {
	nodes, placers := newNodeSet(snap), map[*cluster.Service]*placer{}
	running := map[*cluster.Service][]*cluster.Task{}
	for _, svc := range services {
		placers[svc] = nodes.newPlacer(homes.NextTask(svc, 0), now)
		for t := range snap.TasksByService(svc.ID) {
			if t.OccupiesNode() {
				placers[svc].release(t)
			}
			if startsAgain(svc, t) {
				running[svc] = append(running[svc], t)
			}
		}
	}

	for _, svc := range services {
		for _, old := range running[svc] {
			if obstacle := findObstacle(placers[svc], homes.NextTask(svc, old.Slot), old); obstacle != "" {
				return old, obstacle
			}
		}
	}
	return nil, ""
}

// startsAgain reports whether a task runs, and its slot is one of the service's replicas. A global service merely gets
// no task on a node that does not suit it.
func startsAgain(svc *cluster.Service, t *cluster.Task) bool {
	isReplica := svc.Spec.Mode.Replicated != nil && !t.IsCanary() && uint64(t.Slot) <= svc.Replicas()
	return isReplica && t.WantsToRun() && t.Status.State == swarm.TaskStateRunning
}

// findObstacle reserves room for the successor of a task that has been released, or returns why there is none.
func (pl *placer) findObstacle(next, old *cluster.Task) string {
	// The restore itself makes tasks wait for their data, and data that has to leave its node follows them.
	data, allowed := pl.nodes.resolveData(next), pl.candidates
	if len(data.Leaving) == 0 {
		data.Wait, data.Avoid = "", nil
		allowed = pl.candidatesForData(data)
	}

	if pl.reserveSuccessor(next, allowed, old.NodeID) {
		return ""
	}
	return pl.rejectionMessage(next)
}

// findObstacleInPlace is like findObstacle, but accepts only the node of old.
func (pl *placer) findObstacleInPlace(next, old *cluster.Task) string {
	filter := filterReady
	if own := pl.candidateOn(old.NodeID); len(own) > 0 {
		filter = pl.failingFilter(own[0].asOwner())
	}

	if obstacle := pl.findObstacle(next, old); obstacle != "" || filter == noFilter {
		return obstacle
	}
	return "its files are on a node that takes no such task now"
}

package service

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// A stop-first rollout replaces a serving task in three steps, so that neither a slow pull nor a failed one costs
// availability:
//
//  1. The successor is created with the desired state ready, and names the old task as its Predecessor. Its node pulls
//     the image and creates the container, while the old task serves as a stand-in.
//  2. When the node reports the successor as ready, handOver shuts the old task down.
//  3. When that has stopped, promoteTask lets the successor start.
//
// If the rollout fails or is superseded before the second step, the slot returns to the old task.

// mayRunBeside reports whether a new task may start while the old task of its slot runs.
func (b *planBuilder) mayRunBeside(t, old *cluster.Task) bool {
	return (old.Moving || b.startsFirst()) && !b.excludes(t, old)
}

// makeSuccessor makes a new task wait for the handover from old.
func (b *planBuilder) makeSuccessor(t, old *cluster.Task) {
	t.Predecessor = old.ID
	t.IsProbe = needsProbe(t, old)
	if t.DesiredState != swarm.TaskStateReady { // a restart keeps its delay
		b.deferStart(t)
	}
}

// needsProbe reports whether the container of t can only be created after old has been told to stop. Two tasks never
// have one address, a node joins a namespace only for a task that is due, and it renames a volume only when it is idle.
func needsProbe(t, old *cluster.Task) bool {
	return cluster.HasFixedAddress(&t.Spec) || len(cluster.Donors(&t.Spec)) > 0 || homes.AdoptsData(t, old)
}

// waitsForVolume reports whether a task was meant to start first, but its node has found that it needs a handover.
func waitsForVolume(t *cluster.Task) bool {
	return t.Status.State == swarm.TaskStateReady && t.Status.Message == cluster.MessageNeedsVolume
}

// keepStandIn lets a new task wait for the handover if the task that it replaces was waiting for one.
func (b *planBuilder) keepStandIn(s *slot, t *cluster.Task) {
	if s.current == nil || s.current.Predecessor == "" {
		return
	}
	if old := b.findStandIn(s); old != nil {
		b.makeSuccessor(t, old)
	}
}

// returnsToStandIn reports whether the slot gives up its current task, and goes back to the one that still serves. If
// that is outdated, a rollout comes to it again.
func (b *planBuilder) returnsToStandIn(s *slot, standIn *cluster.Task) bool {
	switch cur := s.current; {
	case b.isOutdated(cur):
		return true
	case !cur.WantsToRun(): // a running rollout must not try the slot again
		return !b.isRolling()
	case cur.IsProbe && cur.OccupiesNode() && b.isOnPausedNode(cur): // the real task would not get that node
		return true
	case cur.Predecessor != "", waitsForVolume(cur) && !standIn.Moving:
		return !b.isRolling()
	case cur.Ended() && b.isPaused() && cluster.IsComposeMode(b.svc.Spec.Labels):
		return true // a further attempt might run just long enough to displace the stand-in
	default:
		return !b.mayRunBeside(cur, standIn) // the order has changed since
	}
}

func (b *planBuilder) isOnPausedNode(t *cluster.Task) bool {
	n, ok := b.snap.Node(t.NodeID)
	return ok && n.Spec.Availability == swarm.NodeAvailabilityPause
}

// handOver shuts down the slot's stand-in as soon as its successor lacks nothing else to start.
func (b *planBuilder) handOver(s *slot, old *cluster.Task) {
	cur := s.current
	isPrepared := cur.Status.State == swarm.TaskStateReady && b.isOnReadyNode(cur)
	if !isPrepared && !b.needsAddressOf(cur, old) {
		return
	}
	if homes.StaysForCopy(b.snap, b.svc, old) || homes.IsStopped(b.snap, old.NodeID) {
		return // as in advanceRollout
	}
	if cur.Attempt > 0 && !b.reserveLateHandover() {
		return
	}

	stop := desiredStateChange(old, swarm.TaskStateShutdown)
	if cur.IsProbe {
		b.replaceProbe(s, stop)
		return
	}

	// Writing the claim makes this conflict with a plan that has returned the slot to the old task.
	b.addGroup(s.String()+" has a prepared successor", stop, b.claimChange(s, cur))
}

// replaceProbe replaces the slot's probe with the real task, atomically with the other changes.
func (b *planBuilder) replaceProbe(s *slot, others ...store.Change) {
	probe := s.current
	t := b.newTask(s.slotID)
	t.Attempt, t.ProbedNode = probe.Attempt, probe.NodeID
	b.deferStart(t)

	changes := []store.Change{desiredStateChange(probe, swarm.TaskStateRemove), store.Create(t), b.claimChange(s, t)}
	b.addGroup(s.String()+" needs its probe no more", slices.Concat(others, changes)...)
}

// needsAddressOf reports whether a task finds no free address, and old has one on each of its networks. Without an
// address the task gets no node, so in a full subnet the old task has to stop before anything is prepared.
func (b *planBuilder) needsAddressOf(t, old *cluster.Task) bool {
	if t.Status.State != swarm.TaskStateNew || t.Status.Err == "" {
		return false
	}

	isNewNetwork := func(id string) bool { return !old.Address(id).IsValid() }
	joinsMesh := b.usesMesh && lacksMeshAddr(old)
	if joinsMesh || slices.ContainsFunc(cluster.SwarmNetworkIDs(&t.Spec), isNewNetwork) {
		return false
	}

	// The address of a task that has just stopped is about to become free.
	if until := t.Status.Timestamp.Add(roomPollInterval); b.env.Now.Before(until) {
		b.replanAt(until)
		return false
	}
	return true
}

// reserveLateHandover reports whether a successor that needed several attempts may take over now, and counts it if so.
// The rollout has moved on from its slot. Without this limit, all such slots would stop at once when a registry recovers.
func (b *planBuilder) reserveLateHandover() bool {
	if b.startingSlots == nil {
		b.startingSlots = new(uint64)
		active, _ := b.loadSlots()
		for _, s := range active {
			cur := s.current
			isStarting := cur.WantsToRun() && cluster.StateBefore(cur.Status.State, swarm.TaskStateRunning)
			if isStarting && !hasOverlap(s) && (cur.OccupiesNode() || cur.ProbedNode != "") {
				*b.startingSlots++
			}
		}
	}

	if limit := b.rolloutConfig().Parallelism; limit > 0 && *b.startingSlots >= limit {
		return false
	}

	*b.startingSlots++
	return true
}

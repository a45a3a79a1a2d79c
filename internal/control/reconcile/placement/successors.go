package placement

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

// A successor is a task with a [cluster.Task.Predecessor]. It is placed while that still runs, but starts only after it
// has stopped. On one node the two therefore need room only once.

// bestForSuccessor returns the node for the successor of old, or nil.
func (pl *placer) bestForSuccessor(t, old *cluster.Task) *candidate {
	// Rankings rely on nodes only getting fuller, so none may be used while the old task's room counts as free.
	undo := pl.release(old)
	allowed := pl.candidatesFor(t)
	undo()

	best := pl.bestAmong(allowed)
	own := onlyNode(allowed, old.NodeID)
	switch {
	case len(own) == 0:
	case best == nil && pl.fitsWithout(*own[0].asOwner(), old):
		return own[0]
	case best != nil && pl.fitsWithout(*own[0], old) && pl.prefersOwnNode(t, old, own[0], best):
		return own[0]
	}

	if best == nil {
		return pl.fullOwnerAmong(allowed, t)
	}
	return best
}

// prefersOwnNode reports whether the node of old is at least as good for its successor as the other node.
func (pl *placer) prefersOwnNode(t, old *cluster.Task, own, other *candidate) bool {
	ownKey, otherKey := pl.sortKey(own), pl.sortKey(other)

	// A stack's rollout pulls a new image onto the nodes of the old tasks. That counts for more than the nodes' load,
	// with which a key ends.
	if t.Labels[cluster.LabelStack] != "" && t.Spec.ContainerSpec.Image != old.Spec.ContainerSpec.Image {
		ownKey, otherKey = ownKey[:len(ownKey)-1], otherKey[:len(otherKey)-1]
	}
	return slices.Compare(ownKey, otherKey) <= 0
}

// reserveInPlaceOf is reserveOn for a successor on the node of old, from which it may inherit generic resources.
func (pl *placer) reserveInPlaceOf(old *cluster.Task, cand *candidate, t *cluster.Task) []swarm.GenericResource {
	undo := pl.release(old)
	granted := pl.reserveOn(cand, t)
	undo()

	cand.shareRoom(t, old)
	if old.WantsToRun() {
		pl.counts.leaving[cand.ID]--
	}
	return granted
}

// shareRoom gives back the CPU and memory that were counted twice for a successor and its predecessor.
func (info *nodeInfo) shareRoom(t, old *cluster.Task) {
	needed, held := cluster.Reservations(&t.Spec), cluster.Reservations(&old.Spec)
	info.cpu += min(needed.NanoCPUs, held.NanoCPUs)
	info.memory += min(needed.MemoryBytes, held.MemoryBytes)
}

// shareRoomOn applies shareRoom to the successors that the node already has.
func (set *nodeSet) shareRoomOn(info *nodeInfo) {
	for t := range set.snap.TasksByNode(info.ID) {
		if old := set.snap.PredecessorOf(t); old != nil && t.OccupiesNode() && old.NodeID == info.ID {
			info.shareRoom(t, old)
		}
	}
}

// noteSuccessor records that the task's predecessor, if it has one, is about to leave its node.
func (set *nodeSet) noteSuccessor(t *cluster.Task) {
	if t.Predecessor != "" && t.WantsToRun() && !t.Ended() {
		set.successors[t.Predecessor] = t
	}
}

// preferProbedNode narrows the candidates to the node that has fetched the image for the task's probe, if that has
// room or is about to.
func (pl *placer) preferProbedNode(t *cluster.Task, allowed []*candidate) []*candidate {
	probed := onlyNode(allowed, t.ProbedNode)
	if len(probed) == 0 || probed[0].blockedOwn != noFilter {
		return allowed
	}
	if pl.failingFilter(probed[0]) == noFilter {
		return probed
	}

	for other := range pl.nodes.snap.TasksInSlot(t.ServiceID, t.Slot) {
		if other.NodeID == t.ProbedNode && other.OccupiesNode() && !other.WantsToRun() {
			return probed
		}
	}
	return allowed
}

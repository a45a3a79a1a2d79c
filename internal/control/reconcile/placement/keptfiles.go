package placement

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// preferNodeWithFiles narrows the candidates to the node that has the container whose files the task starts with, if
// that node has room or is about to. The task does not wait for a node that is unavailable.
func (pl *placer) preferNodeWithFiles(t *cluster.Task, allowed []*candidate) []*candidate {
	if t.Files.From == "" {
		return allowed
	}

	source, ok := store.Get[*cluster.Task](pl.nodes.snap, t.Files.From)
	if !ok {
		return allowed
	}

	// A program that crashes would do so on any node, and must not lose its files for that. It is the node's fault if
	// the tasks since the source have not even started.
	hasFailedToStart := false
	for other := range pl.nodes.snap.TasksInSlot(t.ServiceID, t.Slot) {
		hasFailedToStart = hasFailedToStart || (other.Ended() && other.CreatedAt.After(source.CreatedAt))
	}
	isAvoided := hasFailedToStart && pl.counts.failures[source.NodeID] >= maxFailures

	only := onlyNode(allowed, source.NodeID)
	if len(only) == 0 || isAvoided {
		return allowed
	}

	node := only[0]
	if t.Resumes { // a nearly full disk would not have moved a replica that stays awake
		node = node.asOwner()
	}

	isMakingRoom := node.blocked == noFilter && source.OccupiesNode() && !source.WantsToRun()
	if pl.failingFilter(node) == noFilter || isMakingRoom {
		return only
	}
	return allowed
}

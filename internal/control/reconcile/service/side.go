package service

import (
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// hookPollInterval is how often a task that waits for a hook's volumes is replanned until it has a node.
const hookPollInterval = time.Second

// maxPlacementWait is how long a one-off command may lack a node. Its client gives up after half of that.
const maxPlacementWait = time.Minute

// reconcileSideTasks shuts down the side tasks that have ended, must leave their node, or have lost their client.
// None is replaced.
func (b *planBuilder) reconcileSideTasks() {
	for t := range b.snap.SideTasks(b.svc.ID) {
		if !t.WantsToRun() {
			continue
		}

		reason := b.evictionReason(t)
		switch {
		case t.Ended():
			reason = "it has ended"
		case b.isForsaken(t):
			reason = "its client has stopped waiting for a node"
		}

		if reason != "" {
			b.addGroup("side task "+t.Name()+": "+reason, desiredStateChange(t, swarm.TaskStateShutdown))
		}
	}
}

// isForsaken reports whether t is a one-off command that has lacked a node for longer than any client waits. One that
// has a node is ended by that.
func (b *planBuilder) isForsaken(t *cluster.Task) bool {
	if !t.IsOneOff() || !cluster.StateBefore(t.Status.State, swarm.TaskStateAssigned) {
		return false
	}

	since := t.CreatedAt
	if t.Status.Timestamp.Before(since) { // the clock was set back, and only the status is corrected
		since = t.Status.Timestamp
	}

	deadline := since.Add(maxPlacementWait)
	if b.env.Now.Before(deadline) {
		b.replanAt(deadline)
		return false
	}
	return true
}

// findWritingHooks returns the hooks that have their volumes to themselves. That lasts from when the first is prepared,
// so that its image is pulled while the replica serves, until the wait for hooks has ended or failed and the last has
// stopped.
func findWritingHooks(snap *store.Snapshot, svc *cluster.Service) (steps []*cluster.Task) {
	for t := range snap.SideTasks(svc.ID) {
		if !t.IsHook() || !homes.HasVolumes(&t.Spec) {
			continue
		}

		isPrepared := !cluster.StateBefore(t.Status.State, swarm.TaskStateReady)
		isCurrent := svc.HookWait != nil && !svc.HookWait.Failed && svc.HookWait.Task == t.ID
		if isPrepared && snap.MayBeRunning(t) || isCurrent && (isPrepared || t.Side.Hook > 1) {
			steps = append(steps, t)
		}
	}

	return steps
}

// yieldsToHook reports whether a replica must stay stopped, because a hook writes to one of its volumes.
func (b *planBuilder) yieldsToHook(t *cluster.Task) bool {
	for _, step := range b.writingHooks {
		if homes.ContestsHook(b.snap, b.svc, t, step) {
			return true
		}
	}
	return false
}

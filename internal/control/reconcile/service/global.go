package service

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// reconcileGlobal plans one task on every eligible node for a global service or job, and stops the tasks on
// ineligible nodes. As in Swarm, a paused node keeps its task but gets no replacement if it exits.
func (b *planBuilder) reconcileGlobal() {
	active, removing := b.loadSlots()
	hasSlot := map[string]bool{}
	var eligible []*slot // slots on nodes that may run the service
	var vacant []*slot   // slots that need a new task

	isStranding := b.svc.JobStatus == nil && b.fitsNoHardware()
	for _, s := range active {
		hasSlot[s.node] = true
		n, exists := store.Get[*cluster.Node](b.snap, s.node)
		switch {
		case !exists:
			for _, t := range s.tasks {
				b.removeTask(t, "its node is gone")
			}
		case b.finishSlotIfComplete(s): // the job is done on this node
		case isStranding && b.isServing(s.current) && b.isOutdated(s.current):
			eligible = append(eligible, s) // its rollout waits
		case b.ineligibleReason(n) != "":
			b.shutDownSlot(s, b.ineligibleReason(n))
		case n.Spec.Availability == swarm.NodeAvailabilityPause:
			b.reconcilePausedSlot(s)
		case b.shouldResume(s):
			vacant = append(vacant, s)
		default:
			eligible = append(eligible, s)
		}
	}

	rolling := false
	if b.svc.JobStatus == nil { // jobs have no rollouts
		var ok bool
		rolling, ok = b.checkRollout(eligible)
		if !ok {
			return
		}
	}

	for _, s := range eligible {
		b.reconcileSlot(s, rolling)
	}

	for n := range store.List[*cluster.Node](b.snap) {
		if !hasSlot[n.ID] && b.shouldStartOn(n) {
			vacant = append(vacant, b.vacantSlot(slotID{node: n.ID}, removing))
		}
	}

	if rolling {
		b.advanceRollout(eligible, uint64(len(vacant)))
	}

	for _, s := range vacant {
		b.fillSlot(s)
	}
}

// ineligibleReason returns why the global service must not run on the node, or "" if it may. A node that is not
// ready, but not down either, stays eligible.
func (b *planBuilder) ineligibleReason(n *cluster.Node) string {
	p := b.svc.Spec.TaskTemplate.Placement
	switch {
	case n.Status.State == swarm.NodeStateDown:
		return "its node is down"
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return reasonDrained
	case !b.meetsConstraints(p, n):
		return "its node does not meet the constraints"
	case p != nil && !cluster.SupportsPlatform(p.Platforms, n.Description.Platform):
		return "its node has a different platform"
	case len(n.MissingGPUs(cluster.GPUsOf(&b.svc.Spec.TaskTemplate))) > 0:
		return "its node lacks a GPU"
	}

	return ""
}

// fitsNoHardware reports whether some nodes meet the service's constraints, but none of them has its platform and its
// GPUs. That is a mistake, unlike constraints that no node meets, by which a global service is stopped.
func (b *planBuilder) fitsNoHardware() (isWanted bool) {
	for n := range store.List[*cluster.Node](b.snap) {
		if !b.meetsConstraints(b.svc.Spec.TaskTemplate.Placement, n) {
			continue
		}
		if homes.Suits(n, b.svc) {
			return false
		}
		isWanted = true
	}
	return isWanted
}

// shouldStartOn reports whether a node that has no task of the service should get one. A global job runs only on
// nodes that existed when the run started.
func (b *planBuilder) shouldStartOn(n *cluster.Node) bool {
	if job := b.svc.JobStatus; job != nil && n.CreatedAt.After(job.LastExecution) {
		return false
	}

	return n.Status.State == swarm.NodeStateReady &&
		n.Spec.Availability != swarm.NodeAvailabilityPause &&
		b.ineligibleReason(n) == ""
}

// shutDownSlot shuts down all tasks of the slot.
func (b *planBuilder) shutDownSlot(s *slot, reason string) {
	for _, t := range s.tasks {
		if t.WantsToRun() {
			b.addGroup(s.String()+": "+reason, desiredStateChange(t, swarm.TaskStateShutdown))
		}
	}
}

// reconcilePausedSlot finishes the transitions that are in progress on a paused node, but creates no tasks.
func (b *planBuilder) reconcilePausedSlot(s *slot) {
	cur := s.current
	switch {
	case b.resolveOverlap(s): // the rest waits for the next plan
	case !cur.WantsToRun(): // already shut down
	case cur.Ended():
		b.addGroup(s.String()+": the task has ended and its node is paused",
			desiredStateChange(cur, swarm.TaskStateShutdown))
	case cur.DesiredState == swarm.TaskStateReady:
		b.promoteTask(s)
	}
}

// shouldResume reports whether a slot on an eligible node needs a new task because the last one was shut down, for
// example while the node was drained. It respects the restart policy.
func (b *planBuilder) shouldResume(s *slot) bool {
	cur := s.current
	if cur.WantsToRun() || restartCondition(cur) == swarm.RestartPolicyConditionNone {
		return false
	}

	switch cur.Status.State {
	case swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStateRejected:
		// A stranded task's node reports an exit like any other, even if a reboot caused it.
		endedAfterShutdown := cur.JobIteration == nil && cur.EndedAt.After(cur.UpdatedAt)
		return endedAfterShutdown || b.mayRestart(s)
	}

	return true
}

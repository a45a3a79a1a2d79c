package service

import (
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// reconcileGlobal brings a global service or job to one task on every node that is for it. A node that is not stops its task; a
// paused one keeps what it has as it is, and what ends there is not replaced, as in Swarm.
func (b *planBuilder) reconcileGlobal() {
	active, removing := b.loadSlots()
	hasSlot := map[string]bool{}
	var eligible, vacant []*slot

	for _, s := range active {
		hasSlot[s.node] = true
		n, exists := store.Get[*cluster.Node](b.snap, s.node)
		switch {
		case !exists:
			for _, t := range s.tasks {
				b.removeTask(t, "its node is gone")
			}
		case b.settleIfComplete(s):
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
	if b.svc.JobStatus == nil {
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

// ineligibleReason says why a node is not for the global service, or "". A node that is not ready for the moment is.
func (b *planBuilder) ineligibleReason(n *cluster.Node) string {
	p := b.svc.Spec.TaskTemplate.Placement
	switch {
	case n.Status.State == swarm.NodeStateDown:
		return "its node is down"
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return "its node is drained"
	case !b.meetsConstraints(p, n):
		return "its node does not meet the constraints"
	case p != nil && !cluster.RunsOn(p.Platforms, n.Description.Platform):
		return "its node is of another platform"
	}

	return ""
}

// shouldStartOn says whether a node that has no task of the service gets one. A global job runs on the nodes that are there when
// it begins.
func (b *planBuilder) shouldStartOn(n *cluster.Node) bool {
	if job := b.svc.JobStatus; job != nil && n.CreatedAt.After(job.LastExecution) {
		return false
	}

	return n.Status.State == swarm.NodeStateReady &&
		n.Spec.Availability != swarm.NodeAvailabilityPause &&
		b.ineligibleReason(n) == ""
}

// shutDownSlot stops what is meant to run in the slot.
func (b *planBuilder) shutDownSlot(s *slot, reason string) {
	for _, t := range s.tasks {
		if t.WantsToRun() {
			b.addGroup(s.String()+": "+reason, desiredStateChange(t, swarm.TaskStateShutdown))
		}
	}
}

// reconcilePausedSlot leaves the slot of a paused node alone, but for what had begun.
func (b *planBuilder) reconcilePausedSlot(s *slot) {
	cur := s.current
	switch {
	case b.resolveOverlap(s), !cur.WantsToRun():
	case cur.Ended():
		b.addGroup(s.String()+": the task has ended and its node is paused", desiredStateChange(cur, swarm.TaskStateShutdown))
	case cur.DesiredState == swarm.TaskStateReady:
		b.promoteTask(s)
	}
}

// shouldResume says whether the slot's task was stopped because of its node, so that there is one again when the node is for
// the service, unless its restart policy wants no other.
func (b *planBuilder) shouldResume(s *slot) bool {
	cur := s.current
	if cur.WantsToRun() || restartCondition(cur) == swarm.RestartPolicyConditionNone {
		return false
	}

	switch cur.Status.State {
	case swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStateRejected:
		return b.mayRestart(s)
	}

	return true
}

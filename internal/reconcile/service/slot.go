package service

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

const (
	// defaultRestartDelay is the restart delay of a service that says nothing; Swarm's.
	defaultRestartDelay = 5 * time.Second
	// stopTimeout is how long a replacement waits for its predecessor to end before it is started anyway; Swarm's.
	stopTimeout = time.Minute
)

// reconcileSlot brings one slot to one task that is meant to run, or leaves it finished if the restart policy says so. While an
// update rolls, a task of an older template that does not run gives way at once: nobody misses it. Those that run are
// roll's.
func (b *planBuilder) reconcileSlot(s *slot, rolling bool) {
	if b.resolveOverlap(s) {
		return
	}

	cur := s.current
	if rolling && !b.isServing(cur) && b.isOutdated(cur) {
		b.updateSlot(s)
		return
	}

	if !cur.WantsToRun() {
		return // finished: its policy wants no other
	}

	if cur.Ended() {
		b.restartTask(s)
		return
	}

	if reason := b.evictionReason(cur); reason != "" {
		b.evictTask(s, reason)
		return
	}

	if cur.DesiredState == swarm.TaskStateReady {
		b.promoteTask(s)
		return
	}

	if cur.Moving && b.isServing(cur) && !rolling && !b.isOutdated(cur) {
		b.relocateTask(s)
	}
}

// resolveOverlap decides on the tasks beside the current one that are meant to run. There is one at most, and only while
// its successor, which is started first, does not run yet. It says whether it changed anything.
func (b *planBuilder) resolveOverlap(s *slot) bool {
	standIn := b.findStandIn(s)
	if isRelocating(s) {
		b.replanAt(b.env.Now.Add(relocationPollInterval))
	}

	if standIn != nil && standIn.Moving && !s.current.WantsToRun() && !b.isOutdated(standIn) {
		// Where it was to move, its successor could not run.
		t := cluster.Fork(standIn)
		t.Moving = false
		b.addGroup(s.String()+" stays with the task that runs", b.claimChange(s, standIn), store.PutSpec(t))
		return true
	}

	if standIn != nil && b.isOutdated(s.current) && !b.isOutdated(standIn) {
		// The service has gone back to the template of the task that never stopped.
		changes := []store.Change{b.claimChange(s, standIn)}
		if s.current.WantsToRun() {
			changes = append(changes, desiredStateChange(s.current, swarm.TaskStateShutdown))
		}

		b.addGroup(s.String()+" goes back to the task that runs", changes...)
		return true
	}

	changed := false
	for _, t := range s.tasks {
		if t != s.current && t != standIn && t.WantsToRun() {
			b.addGroup(s.String()+" has another task", desiredStateChange(t, swarm.TaskStateShutdown))
			changed = true
		}
	}

	return changed
}

// findStandIn is the task that runs on until the slot's current one, which is its successor, does; nil: there is none. One
// that the service has gone back to runs on whatever the order: a rollback has an order of its own, and nothing is to
// be stopped first.
func (b *planBuilder) findStandIn(s *slot) *cluster.Task {
	cur := s.current
	st := b.svc.UpdateStatus
	paused := st != nil && (st.State == swarm.UpdateStatePaused || st.State == swarm.UpdateStateRollbackPaused)
	finished := !cur.WantsToRun() && !b.isOutdated(cur) && !paused && !isRelocating(s) // and that is as it shall be
	if cur.Status.State == swarm.TaskStateRunning || finished {
		return nil
	}

	startFirst := b.rolloutConfig().Order == swarm.UpdateOrderStartFirst
	var best *cluster.Task
	for _, t := range s.tasks {
		running := t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning
		if t == cur || !running || b.evictionReason(t) != "" {
			continue
		}

		mayOverlap := startFirst || t.Moving || (b.isOutdated(cur) && !b.isOutdated(t))
		if !mayOverlap {
			continue
		}

		if best == nil || b.betterStandIn(t, best) {
			best = t
		}
	}

	return best
}

// betterStandIn reports whether a is preferable to b as a stand-in: an up-to-date task wins, then the newer one.
func (b *planBuilder) betterStandIn(t, other *cluster.Task) bool {
	return cmp.Or(
		compareBool(!b.isOutdated(t), !b.isOutdated(other)),
		t.CreatedAt.Compare(other.CreatedAt),
		cmp.Compare(t.ID, other.ID),
	) > 0
}

// evictionReason says why the task's node cannot be expected to run it, or "".
func (b *planBuilder) evictionReason(t *cluster.Task) string {
	if t.NodeID == "" {
		return ""
	}

	n, ok := store.Get[*cluster.Node](b.snap, t.NodeID)
	switch {
	case !ok:
		return "its node is gone"
	case n.Status.State == swarm.NodeStateDown:
		return "its node is down"
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return "its node is drained"
	case !t.Global && !b.meetsConstraints(t.Spec.Placement, n):
		return "its node does not meet its constraints any more"
	}

	return ""
}

// meetsConstraints says whether the node satisfies the constraints.
func (b *planBuilder) meetsConstraints(p *swarm.Placement, n *cluster.Node) bool {
	if p == nil || len(p.Constraints) == 0 {
		return true
	}

	text := strings.Join(p.Constraints, "\x00")
	parsed, ok := b.constraints[text]
	if !ok {
		for _, expr := range p.Constraints {
			c, err := cluster.ParseConstraint(expr)
			if err != nil {
				continue // control lets none of these in
			}

			parsed = append(parsed, c)
		}

		if b.constraints == nil {
			b.constraints = map[string][]cluster.Constraint{}
		}

		b.constraints[text] = parsed
	}

	return !slices.ContainsFunc(parsed, func(c cluster.Constraint) bool { return !c.Match(n) })
}

// restartTask replaces a task that ended, after the delay that its policy wants, or finishes the slot.
func (b *planBuilder) restartTask(s *slot) {
	cur := s.current
	if !b.mayRestart(s) {
		b.addGroup(s.String()+" has finished", desiredStateChange(cur, swarm.TaskStateShutdown))
		return
	}

	t := b.newTask(s.slotID)
	if cur.Follows(b.svc) {
		t.Attempt = cur.Attempt + 1
	}

	delay := defaultRestartDelay
	if policy := cur.Spec.RestartPolicy; policy != nil && policy.Delay != nil {
		delay = *policy.Delay
	}

	switch {
	case b.evictionReason(cur) != "":
		delay = 0 // it ended because of its node, or at the same time
	case cur.DesiredState == swarm.TaskStateReady && b.env.Now.Before(cur.StartAt):
		// It ended while it was prepared. Its delay counts all the same, or a task that no node can prepare would follow
		// the other as fast as they are refused.
		b.replanAt(cur.StartAt)
		return
	}

	if delay > 0 {
		t.DesiredState = swarm.TaskStateReady
		t.StartAt = b.env.Now.Add(delay)
		b.replanAt(t.StartAt)
	}

	b.replaceTask(s, t, "the task has ended")
}

// evictTask replaces a task that its node cannot run, without a delay: the task did nothing wrong.
func (b *planBuilder) evictTask(s *slot, reason string) {
	cur := s.current
	if restartCondition(cur) == swarm.RestartPolicyConditionNone {
		b.addGroup(s.String()+" has finished: "+reason, desiredStateChange(cur, swarm.TaskStateShutdown))
		return
	}

	t := b.newTask(s.slotID)
	if cur.Follows(b.svc) {
		t.Attempt = cur.Attempt
	}

	if b.mayBeRunning(cur) {
		b.deferStart(t)
	}

	b.replaceTask(s, t, reason)
}

// deferStart makes a new task wait until those before it in its slot have ended; see promote.
func (b *planBuilder) deferStart(t *cluster.Task) {
	t.DesiredState = swarm.TaskStateReady
	t.StartAt = b.env.Now
	b.replanAt(b.env.Now.Add(stopTimeout))
}

// hasStoppingTask says whether a task of the slot that is to stop may still run.
func (b *planBuilder) hasStoppingTask(s *slot) bool {
	_, retiring := b.retiring[s.slotID]
	return retiring || slices.ContainsFunc(s.tasks, func(t *cluster.Task) bool {
		return t.DesiredState == swarm.TaskStateShutdown && b.mayBeRunning(t)
	})
}

func (b *planBuilder) replaceTask(s *slot, t *cluster.Task, reason string) {
	b.addGroup(s.String()+": "+reason,
		desiredStateChange(s.current, swarm.TaskStateShutdown), store.Create(t), b.claimChange(s, t))
}

// promoteTask lets a replacement start when its delay is over and its predecessor has ended.
func (b *planBuilder) promoteTask(s *slot) {
	cur := s.current
	if b.env.Now.Before(cur.StartAt) {
		b.replanAt(cur.StartAt)
		return
	}

	for _, t := range s.tasks {
		deadline := cur.CreatedAt.Add(stopTimeout)
		if t.DesiredState == swarm.TaskStateShutdown && b.mayBeRunning(t) && b.env.Now.Before(deadline) {
			b.replanAt(deadline)
			return
		}
	}

	if at, ok := b.retiring[s.slotID]; ok {
		b.replanAt(at)
		return
	}

	b.addGroup(s.String()+" may start", desiredStateChange(cur, b.targetState()))
}

// mayBeRunning says whether a task that is to stop may be expected to: it runs on a node that is there.
func (b *planBuilder) mayBeRunning(t *cluster.Task) bool {
	if t.Ended() || t.NodeID == "" || cluster.Before(t.Status.State, swarm.TaskStateAssigned) {
		return false
	}

	n, ok := store.Get[*cluster.Node](b.snap, t.NodeID)
	return ok && n.Status.State != swarm.NodeStateDown
}

func restartCondition(t *cluster.Task) swarm.RestartPolicyCondition {
	if policy := t.Spec.RestartPolicy; policy != nil && policy.Condition != "" {
		return policy.Condition
	}
	return swarm.RestartPolicyConditionAny
}

// mayRestart says whether the restart policy wants another task after the current one, which has ended.
func (b *planBuilder) mayRestart(s *slot) bool {
	cur := s.current
	switch restartCondition(cur) {
	case swarm.RestartPolicyConditionNone:
		return false
	case swarm.RestartPolicyConditionOnFailure:
		if cur.Status.State == swarm.TaskStateComplete {
			return false
		}
	}

	policy := cur.Spec.RestartPolicy
	if policy == nil || policy.MaxAttempts == nil || *policy.MaxAttempts == 0 {
		return true
	}
	if policy.Window == nil || *policy.Window == 0 {
		return cur.Attempt < *policy.MaxAttempts
	}

	// Package reap keeps at least so many tasks of a slot as the policy counts.
	var restarts uint64
	for _, t := range s.tasks {
		if t.Attempt > 0 && t.CreatedAt.After(b.env.Now.Add(-*policy.Window)) {
			restarts++
		}
	}

	return restarts < *policy.MaxAttempts
}

package service

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/volume/homes"
)

const (
	// defaultRestartDelay is Swarm's default for RestartPolicy.Delay.
	defaultRestartDelay = 5 * time.Second
	// stopTimeout is how long a replacement waits beyond its predecessor's grace period. It then starts anyway,
	// unless the two share a node, whose agent keeps waiting.
	stopTimeout = time.Minute
)

// reconcileSlot plans the next step towards one running task in the slot, as far as the restart policy allows.
//
// rolling is true during a rollout. An outdated task that is not serving is then replaced immediately, since that
// costs no availability. Serving tasks are left to advanceRollout.
func (b *planBuilder) reconcileSlot(s *slot, rolling bool) {
	if b.resolveOverlap(s) {
		return
	}

	cur := s.current
	if b.mayOutlastDrain(cur) && b.relocateFromDrain(s) {
		return
	}

	if rolling && !b.isServing(cur) && b.isOutdated(cur) {
		b.updateSlot(s)
		return
	}

	if !cur.WantsToRun() {
		return // the restart policy allowed no replacement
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
		if !b.renewSleepingTask(s) && !b.returnToFiles(s) {
			b.promoteTask(s)
		}
		return
	}

	if b.isAsleep() {
		b.putToSleep(s)
		return
	}

	if waitsForVolume(cur) {
		if old := b.findStandIn(s); old != nil {
			b.handOver(s, old)
		}
		return
	}

	if cur.Moving && b.isServing(cur) && !rolling && !b.isOutdated(cur) && !homes.IsStopped(b.snap, cur.NodeID) {
		b.relocateTask(s)
	}
}

// resolveOverlap handles tasks other than the current one that are still meant to run. It shuts down all but the
// stand-in, or returns the slot to the stand-in if its replacement was abandoned. It reports whether it planned any
// change.
func (b *planBuilder) resolveOverlap(s *slot) bool {
	standIn := b.findStandIn(s)
	if isRelocating(s) {
		b.replanAt(b.env.Now.Add(relocationPollInterval))
	}

	if standIn != nil && standIn.Moving && !s.current.WantsToRun() && !b.isOutdated(standIn) {
		// The replacement could not run on the new node. Cancel the relocation.
		t := cluster.ShallowCopy(standIn)
		t.Moving = false
		b.addGroup(s.String()+" keeps its running task", b.claimChange(s, standIn), store.PutSpec(t))
		return true
	}

	if standIn != nil && b.returnsToStandIn(s, standIn) {
		changes := []store.Change{b.claimChange(s, standIn)}
		if s.current.WantsToRun() {
			changes = append(changes, desiredStateChange(s.current, swarm.TaskStateShutdown))
		}

		b.addGroup(s.String()+" reverts to its running task", changes...)
		return true
	}

	changed := false
	for _, t := range s.tasks {
		if t != s.current && t != standIn && t.WantsToRun() {
			b.addGroup(s.String()+" has a superseded task", desiredStateChange(t, swarm.TaskStateShutdown))
			changed = true
		}
	}

	return changed
}

// findStandIn returns the task that still serves in place of the slot's current task, or nil. None is needed once the
// current task has taken over, unless a rollback has made the older task up to date again.
func (b *planBuilder) findStandIn(s *slot) *cluster.Task {
	cur := s.current

	// A task that has run and that the restart policy does not replace has finished the slot's work.
	isOver := !cur.WantsToRun() && cur.HasStarted()
	finished := isOver && !b.isOutdated(cur) && !b.isPaused() && !isRelocating(s)
	hasTakenOver := cur.Status.State == swarm.TaskStateRunning || finished

	var best *cluster.Task
	for _, t := range s.tasks {
		running := t.DesiredState == swarm.TaskStateRunning && t.Status.State == swarm.TaskStateRunning
		if t == cur || !running || (b.evictionReason(t) != "" && !b.awaitsSuccessor(s, t)) {
			continue
		}

		rolledBack := b.isOutdated(cur) && !b.isOutdated(t)
		if hasTakenOver && !rolledBack {
			continue
		}

		if best == nil || b.betterStandIn(t, best) {
			best = t
		}
	}

	return best
}

// betterStandIn reports whether t is preferable to other as a stand-in: an up-to-date task wins, then the newer one.
func (b *planBuilder) betterStandIn(t, other *cluster.Task) bool {
	return cmp.Or(
		order.FalseFirst(!b.isOutdated(t), !b.isOutdated(other)),
		t.CreatedAt.Compare(other.CreatedAt),
		cmp.Compare(t.ID, other.ID),
	) > 0
}

// evictionReason returns why the task must leave its node, or "" if it may stay.
func (b *planBuilder) evictionReason(t *cluster.Task) string {
	if t.DesiredState != swarm.TaskStateReady && b.yieldsToHook(t) {
		return "a step writes to its volume"
	}
	if t.NodeID == "" {
		return ""
	}

	n, ok := store.Get[*cluster.Node](b.snap, t.NodeID)
	switch {
	case !ok:
		return "its node is gone"
	case n.IsDownFor(t.ID):
		return "its node is down"
	case b.waitsForEntry(t):
		return ""
	case homes.StopsForMove(b.snap, t):
		return "its data moves"
	case t.IsHook(), homes.StaysForCopy(b.snap, b.svc, t): // a migration is better finished than interrupted
		return ""
	case b.meeting.Keeps(t):
		return ""
	case b.meeting.Summons(t):
		return "its companions are on another node"
	case n.Spec.Availability == swarm.NodeAvailabilityDrain:
		return reasonDrained
	case !t.Global && !b.meetsConstraints(t.Spec.Placement, n):
		return "its node no longer meets its constraints"
	}

	return ""
}

// meetsConstraints reports whether the node satisfies the placement constraints.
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
				continue // not reached: package control rejects invalid constraints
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

// restartTask replaces a task that has terminated, after the restart delay. If the restart policy allows no
// replacement, it only shuts the task down.
func (b *planBuilder) restartTask(s *slot) {
	cur := s.current
	if cur.WasInterrupted() {
		b.evictTask(s, cur.Status.Message)
		return
	}

	if endedWhileStranded(cur) {
		b.evictTask(s, "the task ended while its node was down")
		return
	}

	if cur.Status.State == swarm.TaskStateShutdown && len(cluster.Donors(&cur.Spec)) > 0 {
		b.evictTask(s, "the task whose namespace it shared has ended")
		return
	}

	if !b.mayRestart(s) {
		b.addGroup(s.String()+" has finished", desiredStateChange(cur, swarm.TaskStateShutdown))
		return
	}

	t := b.newTask(s.slotID)
	if cur.MatchesService(b.svc) {
		t.Attempt = cur.Attempt + 1
	}

	delay := defaultRestartDelay
	if policy := cur.Spec.RestartPolicy; policy != nil && policy.Delay != nil {
		delay = *policy.Delay
	}

	switch {
	case b.evictionReason(cur) != "":
		delay = 0 // the node is probably to blame, not the task
	case cur.DesiredState == swarm.TaskStateReady && b.env.Now.Before(cur.StartAt):
		// The task failed while being prepared, during its own restart delay. Wait out that delay, or a task that no
		// node can prepare would be replaced in a tight loop.
		b.replanAt(cur.StartAt)
		return
	}

	if delay > 0 || b.hasStoppingTask(s) {
		t.DesiredState = swarm.TaskStateReady
		t.StartAt = b.env.Now.Add(delay)
		b.replanAt(t.StartAt)
	}

	b.replaceTask(s, t, "the task has ended")
}

// evictTask replaces a task that must leave its node, or was ended from outside. The task did not fail, so there is
// no restart delay and no attempt is counted.
func (b *planBuilder) evictTask(s *slot, reason string) {
	cur := s.current
	// In Compose, restart: "no" is about the end of the program or its machine, and servers have it too.
	mayMove := cluster.IsComposeMode(cur.Labels) && cur.JobIteration == nil
	isMoved := mayMove && !cur.Ended() && b.isOnReadyNode(cur)
	isAwaited := b.isRolling() && b.findStandIn(s) != nil
	isRestarted := cur.Status.Message == cluster.MessageRestarted
	hasOnlySlept := b.stored.Sleep.IsDormant() && !cur.IsKnownToHaveRun()
	isOwedAStart := isMoved || isAwaited || isRestarted || hasOnlySlept
	if restartCondition(cur) == swarm.RestartPolicyConditionNone && !isOwedAStart {
		b.addGroup(s.String()+" has finished: "+reason, desiredStateChange(cur, swarm.TaskStateShutdown))
		return
	}

	t := b.newTask(s.slotID)
	if cur.MatchesService(b.svc) {
		t.Attempt = cur.Attempt
	}

	if b.snap.MayBeRunning(cur) || b.hasStoppingTask(s) || b.startsInOrderAfter(cur) {
		b.deferStart(t)
	}

	b.replaceTask(s, t, reason)
}

func (b *planBuilder) isOnReadyNode(t *cluster.Task) bool {
	n, ok := b.snap.Node(t.NodeID)
	return ok && n.Status.State == swarm.NodeStateReady
}

// deferStart holds a new task in the ready state until its predecessors have stopped; see promoteTask.
func (b *planBuilder) deferStart(t *cluster.Task) {
	t.DesiredState = swarm.TaskStateReady
	t.StartAt = b.env.Now
	b.replanAt(b.env.Now.Add(stopTimeout))
}

// stopDeadline returns until when to wait for a task that was told to stop at the given time.
func stopDeadline(t *cluster.Task, since time.Time) time.Time {
	return since.Add(reconcile.LongestStop(t) + stopTimeout)
}

// hasStoppingTask reports whether a task of the slot was told to stop but may still be running.
func (b *planBuilder) hasStoppingTask(s *slot) bool {
	_, retiring := b.retiring[s.slotID]
	return retiring || slices.ContainsFunc(s.tasks, func(t *cluster.Task) bool {
		return !t.WantsToRun() && b.snap.MayBeRunning(t)
	})
}

// replaceTask atomically shuts down the slot's current task, creates t and gives it the claim.
func (b *planBuilder) replaceTask(s *slot, t *cluster.Task, reason string) {
	b.keepStandIn(s, t)
	b.deferToWriters(s, t)
	b.addGroup(s.String()+": "+reason,
		desiredStateChange(s.current, swarm.TaskStateShutdown), store.Create(t), b.claimChange(s, t))
}

// promoteTask lets a ready task start once its restart delay has passed and its predecessors have stopped or timed
// out.
func (b *planBuilder) promoteTask(s *slot) {
	cur := s.current
	if b.mustNotStart() {
		return
	}
	if b.env.Now.Before(cur.StartAt) {
		b.replanAt(cur.StartAt)
		return
	}

	if old := b.findStandIn(s); old != nil && cur.Predecessor != "" {
		b.handOver(s, old)
		return
	}
	if cur.IsProbe { // its predecessor has ended by itself
		b.replaceProbe(s)
		return
	}

	for _, t := range s.tasks {
		toldToStop := cur.CreatedAt
		if t.ID == cur.Predecessor { // it went on serving while cur was prepared
			toldToStop = t.UpdatedAt
		}

		deadline := stopDeadline(t, toldToStop)
		if !t.WantsToRun() && b.snap.MayBeRunning(t) && b.env.Now.Before(deadline) {
			b.replanAt(deadline)
			return
		}
	}

	if at, ok := b.retiring[s.slotID]; ok {
		b.replanAt(at)
		return
	}

	if b.awaitsDependencies(s) {
		return
	}
	if b.yieldsToHook(cur) {
		if cur.NodeID == "" {
			b.replanAt(b.env.Now.Add(hookPollInterval))
		}
		return
	}

	promoted := cluster.ShallowCopy(cur)
	promoted.DesiredState, promoted.Predecessor = b.targetState(), ""
	if b.stored.Sleep != nil {
		promoted.StartAt = b.stored.Sleep.Since // the time that it has slept is no part of its start
	}
	b.addGroup(s.String()+" may start", store.PutSpec(promoted))
}

func restartCondition(t *cluster.Task) swarm.RestartPolicyCondition {
	if policy := t.Spec.RestartPolicy; policy != nil && policy.Condition != "" {
		return policy.Condition
	}
	return swarm.RestartPolicyConditionAny
}

// attemptLimit returns how many restarts the task's restart policy allows, if it has a limit.
func attemptLimit(t *cluster.Task) (limit uint64, isLimited bool) {
	if restartCondition(t) == swarm.RestartPolicyConditionNone {
		return 0, true
	}
	if policy := t.Spec.RestartPolicy; policy != nil && policy.MaxAttempts != nil {
		limit = *policy.MaxAttempts
	}
	return limit, limit > 0
}

// hasFailedAsOneOff reports whether the slot's program has crashed, and may be an import that must not run twice. One
// that has listened is a server, and so is one that this rule has restarted before or that has lasted until a sleep.
func (b *planBuilder) hasFailedAsOneOff(s *slot) bool {
	cur := s.current
	hasCrashed := cur.Status.State == swarm.TaskStateFailed && cur.HasStarted() && !cur.WasStoppedAsUnhealthy()
	if !hasCrashed || cur.Attempt > 0 || cur.Resumes || !b.snap.StackOf(b.svc).MayBeOneOff(&b.svc.Spec) {
		return false
	}

	hasListened := func(t *cluster.Task) bool { return t.HasListener() || t.ListensOnlyOnLoopback() }
	return !slices.ContainsFunc(s.tasks, hasListened)
}

// mayRestart reports whether the restart policy allows replacing the slot's terminated task.
func (b *planBuilder) mayRestart(s *slot) bool {
	cur := s.current
	if restartCondition(cur) == swarm.RestartPolicyConditionOnFailure && cur.Status.State == swarm.TaskStateComplete {
		return false
	}

	if b.hasFailedAsOneOff(s) {
		return false
	}

	limit, isLimited := attemptLimit(cur)
	if !isLimited || b.isOwedReplacement(s, cur) {
		return true
	}

	policy, first := cur.Spec.RestartPolicy, b.findFirstCountedAttempt(s)
	if policy.Window == nil || *policy.Window == 0 {
		return cur.Attempt-first < limit
	}

	// Count the restarts within the window. Package reap keeps enough task history for this.
	oldestFirst := func(a, b *cluster.Task) int { return a.CreatedAt.Compare(b.CreatedAt) }
	var restarts, lastAttempt uint64
	for _, t := range slices.SortedFunc(slices.Values(s.tasks), oldestFirst) {
		if t.Resumes && t.Attempt == 0 { // see putToSleep
			restarts = 0
		}

		isRestart := t.Attempt > first && t.Attempt != lastAttempt // evictTask repeats the number
		if isRestart && t.CreatedAt.After(b.env.Now.Add(-*policy.Window)) {
			restarts++
		}
		lastAttempt = t.Attempt
	}

	return restarts < limit
}

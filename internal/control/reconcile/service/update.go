package service

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/monitor/status"
	"shoal.dev/shoal/internal/volume/homes"
)

// rolloutConfig returns the service's UpdateConfig, or its RollbackConfig for a rollback, with defaults applied. For
// the order, see startsFirst.
func (b *planBuilder) rolloutConfig() swarm.UpdateConfig {
	cfg := b.svc.Spec.UpdateConfig
	if b.isRollback() {
		cfg = b.svc.Spec.RollbackConfig
	}

	out := swarm.UpdateConfig{Parallelism: 1}
	if cfg != nil {
		out = *cfg
	}

	if out.Monitor == 0 {
		out.Monitor = status.DefaultMonitorPeriod
	}

	if !b.isRollback() {
		out.FailureAction = b.svc.FailureAction()
	}

	return out
}

// isRollback reports whether the latest rollout is a rollback.
func (b *planBuilder) isRollback() bool { return transition.IsRollback(b.svc) }

// isRolling reports whether a rollout is replacing tasks.
func (b *planBuilder) isRolling() bool {
	phase := transition.PhaseOf(b.svc)
	return phase == transition.Replacing || (phase == transition.GoingBack && !b.svc.KeepsPrevious())
}

// isPaused reports whether the latest rollout has failed, and waits for a user or for its stack.
func (b *planBuilder) isPaused() bool { return transition.PhaseOf(b.svc) == transition.Paused }

// isOutdated reports whether the task must be replaced to match the service's spec: its template, host ports or
// [cluster.Access] differ, or it predates the service's first published port or route and so has no address on the
// routing mesh. Changes to the replica count or to other labels do not make a task outdated, and nothing does while the
// service waits for its hooks or awaits promotion.
func (b *planBuilder) isOutdated(t *cluster.Task) bool {
	if b.svc.KeepsPrevious() {
		return false
	}

	return b.usesMesh && lacksMeshAddr(t) || !t.MatchesService(b.svc)
}

func lacksMeshAddr(t *cluster.Task) bool {
	return t.Status.State != swarm.TaskStateNew && t.WantsToRun() && !t.Ended() &&
		len(t.NetworksAttachments) <= len(cluster.SwarmNetworkIDs(&t.Spec))
}

// AwaitsMesh reports whether tasks with the service's template have yet to be replaced for its first port or route.
func AwaitsMesh(snap *store.Snapshot, s *cluster.Service) bool {
	return s.UpdateStatus == nil && s.JobStatus == nil && snap.NeedsMesh(s) &&
		slices.ContainsFunc(slices.Collect(snap.TasksByService(s.ID)), lacksMeshAddr)
}

// checkRollout starts a rollout if one is needed, and checks a running one for failures. rolling reports whether
// outdated tasks should be replaced now. ok is false if the rollout has just failed; the caller must then plan
// nothing more until the new status is committed.
func (b *planBuilder) checkRollout(active []*slot) (rolling, ok bool) {
	switch {
	case b.svc.KeepsPrevious(): // the status is that of package hooks, or of the canaries
		return false, true
	case transition.PhaseOf(b.svc) == transition.Steady:
		if b.needsRollout(active) {
			b.changeState("the template has changed", func(s *cluster.Service) { transition.Begin(s, b.env.Now) })
		}

		return false, true // replace tasks in the next plan, once StartedAt is stored
	case b.isPaused():
		return false, true
	}

	failed := 0
	var earliestFailure *cluster.Task
	for _, s := range active {
		if t := b.firstFailure(s); t != nil {
			failed++
			if earliestFailure == nil || t.EndedAt.Before(earliestFailure.EndedAt) {
				earliestFailure = t
			}
		}
	}

	cfg := b.rolloutConfig()
	tolerable := failed == 0 || float32(failed)/float32(len(active)) <= cfg.MaxFailureRatio
	if tolerable || cfg.FailureAction == swarm.UpdateFailureActionContinue {
		return !b.awaitsWake(active), true
	}

	b.failRollout(cfg, earliestFailure)
	return false, false
}

// failRollout pauses or rolls back a rollout in which too many tasks failed. t is the first of them.
func (b *planBuilder) failRollout(cfg swarm.UpdateConfig, t *cluster.Task) {
	message := cluster.UpdateMessage{Reason: cluster.UpdatePaused, FailedTask: t.ID} // in Swarm, also of a rollback
	message.Detail = status.ExplainOverlap(b.snap, b.svc)
	prev := b.svc.SpecBeforeUpdate()
	canRollBack := prev != nil && !reflect.DeepEqual(prev.TaskTemplate, b.svc.Spec.TaskTemplate)

	switch wantsRollback := cfg.FailureAction == swarm.UpdateFailureActionRollback; {
	case wantsRollback && b.isRollback():
		message.Reason = cluster.RollbackPaused // a rollback cannot itself be rolled back
	case wantsRollback && canRollBack:
		// A service that has to keep its new program pauses, and its stack's rollout takes the others back.
		if svc := cluster.ShallowCopy(b.svc); transition.GoBack(b.snap, svc, transition.FailedUpdate, message, b.env.Now) {
			b.addGroup("the update failed: rolling back", store.PutBoth(svc))
			return
		}
	}

	b.changeState("too many tasks have failed", func(s *cluster.Service) { transition.Pause(s, message) })
}

// changeState plans a transition of the service's update that leaves its specs alone.
func (b *planBuilder) changeState(reason string, change func(*cluster.Service)) {
	svc := cluster.ShallowCopy(b.stored)
	change(svc)
	b.addGroup(reason, store.PutState(svc))
}

// needsRollout reports whether any slot has an outdated task, or overlapping tasks outside of a relocation.
func (b *planBuilder) needsRollout(active []*slot) bool {
	for _, s := range active {
		if b.isOutdated(s.current) {
			return true
		}
		if hasOverlap(s) && !isRelocating(s) {
			return true
		}
	}

	return false
}

// isFromRollout reports whether the task is up to date and was created during the current rollout.
func (b *planBuilder) isFromRollout(t *cluster.Task) bool {
	startedAt := b.svc.UpdateStatus.StartedAt
	return !b.isOutdated(t) && (startedAt == nil || !t.CreatedAt.Before(*startedAt))
}

// firstFailure returns the slot's first task from this rollout that failed within the monitor period, or nil. A
// slot thus counts as one failure however often it restarts. Package reap keeps such a task.
func (b *planBuilder) firstFailure(s *slot) *cluster.Task {
	monitor := b.rolloutConfig().Monitor
	var first *cluster.Task
	for _, t := range s.tasks {
		exitedEarly := t.RunningAt.IsZero() || t.EndedAt.Sub(t.RunningAt) <= monitor
		if b.hasFailed(t) && exitedEarly && b.isFromRollout(t) && (first == nil || t.CreatedAt.Before(first.CreatedAt)) {
			first = t
		}
	}

	return first
}

// hasFailed reports whether the task has ended against its user's will. Exit code 0 counts only for a task that is
// meant to run forever: by its restart policy, or because its service deploys safely and has a route or a port.
func (b *planBuilder) hasFailed(t *cluster.Task) bool {
	switch t.Status.State {
	case swarm.TaskStateFailed, swarm.TaskStateRejected:
		return true
	case swarm.TaskStateComplete:
		hasClients := b.svc.WantsEdge() || len(cluster.PortsOf(&b.svc.Spec)) > 0
		mustServe := hasClients && cluster.IsComposeMode(b.svc.Spec.Labels)
		return mustServe || restartCondition(t) == swarm.RestartPolicyConditionAny
	}

	return false
}

// busyUntil returns how long the slot counts against the rollout's parallelism. starting is true while its new task
// has yet to run. After that, until is the end of the update delay, or zero once that has passed.
func (b *planBuilder) busyUntil(s *slot, delay time.Duration) (until time.Time, starting bool) {
	for _, t := range s.tasks {
		awaitsHandover := t.Predecessor != "" && t.WantsToRun() // perhaps since before the rollout began anew
		isNew := b.isFromRollout(t) || awaitsHandover
		if !isNew || t.Attempt > 0 { // restarts do not hold up the rollout
			continue
		}

		delayStart := t.EndedAt
		switch {
		case t.Ended(): // the delay runs from its exit
		case t.Status.State == swarm.TaskStateRunning:
			delayStart = t.RunningAt
		case t.WantsToRun():
			return time.Time{}, true
		}

		if at := delayStart.Add(delay); at.After(until) {
			until = at
		}
	}

	if !b.env.Now.Before(until) {
		until = time.Time{}
	}

	return until, false
}

// advanceRollout replaces as many serving, outdated tasks as the parallelism allows. It completes the rollout when
// none are left and the new tasks have outlived the monitor period. missing is the number of slots without a task.
func (b *planBuilder) advanceRollout(active []*slot, missing uint64) {
	b.noteWriters(active)
	b.makeRoom(active)

	cfg := b.rolloutConfig()
	var candidates []*slot
	inProgress := missing // slots that count against the parallelism
	done := missing == 0

	for _, s := range active {
		until, starting := b.busyUntil(s, cfg.Delay)
		outdated := b.isOutdated(s.current)
		serving := b.isServing(s.current)
		isEvicted := s.current.WasInterrupted() || b.evictionReason(s.current) != ""
		switch {
		case outdated && serving:
			candidates = append(candidates, s)
		case outdated, starting, s.current.WantsToRun() && isEvicted:
			// A replacement is under way, from reconcileSlot in this plan or from an earlier plan.
			inProgress++
			done = false
		case !until.IsZero():
			inProgress++
			b.replanAt(until)
			done = false
		}

		monitorEnd := s.current.RunningAt.Add(cfg.Monitor)
		if serving && b.isFromRollout(s.current) && b.env.Now.Before(monitorEnd) {
			b.replanAt(monitorEnd)
			done = false
		}

		if hasOverlap(s) {
			done = false
		}
	}

	obstacle := ""
	for _, s := range candidates {
		done = false
		if cfg.Parallelism > 0 && inProgress >= cfg.Parallelism {
			break
		}
		if hasOverlap(s) {
			continue // resolveOverlap has to handle it first
		}
		if homes.StaysForCopy(b.snap, b.svc, s.current) {
			continue // it is replaced when its data has been copied
		}
		if homes.IsStopped(b.snap, s.current.NodeID) {
			continue // nothing could stop it, so it serves until its daemon is back or its node is down
		}

		if reason := b.reserveSuccessor(s.current); reason != "" {
			obstacle = cmp.Or(obstacle, reason)
			continue
		}

		b.updateSlot(s)
		inProgress++
	}

	switch {
	case done:
		b.endRollout(active)
	case inProgress > 0: // that may make room
		b.noteRoomWait("")
	default:
		b.noteRoomWait(obstacle)
	}
}

// isServing reports whether the task is running, is meant to, and may stay on its node.
func (b *planBuilder) isServing(t *cluster.Task) bool {
	return t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && b.evictionReason(t) == ""
}

// hasOverlap reports whether both the slot's current task and another one are meant to run.
func hasOverlap(s *slot) bool {
	if !s.current.WantsToRun() {
		return false
	}

	for _, t := range s.tasks {
		if t != s.current && t.WantsToRun() {
			return true
		}
	}

	return false
}

// endRollout completes a rollout that has nothing left to do. It fails instead if a slot still runs its old task,
// because the new one never started and the restart policy allows no further attempt.
func (b *planBuilder) endRollout(active []*slot) {
	for _, s := range active {
		if b.findStandIn(s) != nil {
			b.failRollout(b.rolloutConfig(), s.current)
			return
		}
	}

	b.changeState("all tasks are up to date", func(s *cluster.Service) { transition.Complete(s, b.env.Now) })
}

// updateSlot replaces the slot's task with one built from the current spec. A serving task stays as a stand-in: with
// start-first until the new task runs, unless both would write to one volume, and otherwise until that is prepared.
func (b *planBuilder) updateSlot(s *slot) {
	cur := s.current
	t := b.newTask(s.slotID)
	if b.isServing(cur) && b.startsFirst() && !b.excludes(t, cur) {
		t.Files = cluster.TaskFiles{} // the old task still needs them, and the name that goes with them
		if !cluster.KeepsIdentity(&b.svc.Spec) {
			t.Hostname = ""
		}
		b.deferToWriters(s, t)
		b.addGroup(s.String()+" is being updated (start-first)", store.Create(t), b.claimChange(s, t))
		return
	}

	if b.isServing(cur) {
		b.makeSuccessor(t, cur)
		b.addGroup(s.String()+" is being updated (stop-first)", store.Create(t), b.claimChange(s, t))
		return
	}

	if b.snap.MayBeRunning(cur) || b.hasStoppingTask(s) {
		b.deferStart(t)
	}

	b.replaceTask(s, t, "the task is outdated")
}

package service

import (
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

// defaultMonitorPeriod is how long a task of an update is watched if the service does not say; Docker's.
const defaultMonitorPeriod = 5 * time.Second

// rolloutConfig is how the service's tasks are replaced now.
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
		out.Monitor = defaultMonitorPeriod
	}

	if out.FailureAction == "" {
		out.FailureAction = swarm.UpdateFailureActionPause
	}

	return out
}

// isRollback says whether the update is a rollback.
func (b *planBuilder) isRollback() bool {
	if b.svc.UpdateStatus == nil {
		return false
	}

	switch b.svc.UpdateStatus.State {
	case swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted:
		return true
	}

	return false
}

// publishesOnMesh says whether the service publishes ports on the routing mesh.
func publishesOnMesh(svc *cluster.Service) bool {
	if svc.Spec.EndpointSpec == nil {
		return false
	}

	for _, p := range svc.Spec.EndpointSpec.Ports {
		if p.PublishMode != swarm.PortConfigPublishModeHost {
			return true
		}
	}

	return false
}

// isOutdated says whether the task is not what the service says now: its template or the ports
// that it publishes on its node are others, or it was made when the service
// did not publish anything, so that the routing mesh cannot reach it. Another version with the same template, such as
// after a change of the scale or the labels, makes nothing dirty.
func (b *planBuilder) isOutdated(t *cluster.Task) bool {
	lacksMeshAddr := b.usesMesh && t.Status.State != swarm.TaskStateNew && len(t.NetworksAttachments) == 0
	if lacksMeshAddr && t.WantsToRun() && !t.Ended() {
		return true
	}

	return !t.Follows(b.svc)
}

// checkRollout says whether tasks of an older template are to be replaced now. It keeps the update's status: begun, failed. ok is
// false if it has failed just now: then nothing else is planned before that is known.
func (b *planBuilder) checkRollout(active []*slot) (rolling, ok bool) {
	status := b.svc.UpdateStatus
	switch {
	case status == nil, status.State == swarm.UpdateStateCompleted, status.State == swarm.UpdateStateRollbackCompleted:
		if b.needsRollout(active) {
			b.setUpdateStatus("the template has changed", swarm.UpdateStatus{
				State:     swarm.UpdateStateUpdating,
				Message:   "update in progress",
				StartedAt: &b.env.Now,
			})
		}

		return false, true // tasks of an update come after its beginning
	case status.State == swarm.UpdateStatePaused, status.State == swarm.UpdateStateRollbackPaused:
		return false, true
	}

	failed := 0
	var first *cluster.Task
	for _, s := range active {
		if t := b.firstFailure(s); t != nil {
			failed++
			if first == nil || t.EndedAt.Before(first.EndedAt) {
				first = t
			}
		}
	}

	cfg := b.rolloutConfig()
	tolerable := failed == 0 || float32(failed)/float32(len(active)) <= cfg.MaxFailureRatio
	if tolerable || cfg.FailureAction == swarm.UpdateFailureActionContinue {
		return true, true
	}

	b.failRollout(cfg, first)
	return false, false
}

// failRollout acts on an update of which too many tasks failed; t is the first of them.
func (b *planBuilder) failRollout(cfg swarm.UpdateConfig, t *cluster.Task) {
	status := *b.svc.UpdateStatus
	reason := "due to failure or early termination of task " + t.ID
	prev := b.svc.PreviousSpec
	canRollBack := prev != nil && !reflect.DeepEqual(prev.TaskTemplate, b.svc.Spec.TaskTemplate)

	switch {
	case b.isRollback():
		status.State, status.Message = swarm.UpdateStateRollbackPaused, "update paused "+reason // Swarm's words for this, too
		if cfg.FailureAction == swarm.UpdateFailureActionRollback {
			status.Message = "rollback paused " + reason // which is not rolled back
		}
	case cfg.FailureAction == swarm.UpdateFailureActionRollback && canRollBack:
		svc := b.svc.Clone().(*cluster.Service)
		// The ports stay as they are: they are claimed, and others may have claimed the old ones since.
		endpoint := svc.Spec.EndpointSpec
		svc.Spec, svc.PreviousSpec = *svc.PreviousSpec, nil
		svc.Spec.EndpointSpec = endpoint
		svc.UpdateStatus = &swarm.UpdateStatus{
			State:     swarm.UpdateStateRollbackStarted,
			Message:   "update rolled back " + reason,
			StartedAt: &b.env.Now,
		}
		b.addGroup("the update has failed: back to the previous specification", store.PutBoth(svc))
		return
	default:
		status.State, status.Message = swarm.UpdateStatePaused, "update paused "+reason
	}

	b.setUpdateStatus("too many tasks have failed", status)
}

func (b *planBuilder) setUpdateStatus(reason string, status swarm.UpdateStatus) {
	svc := b.svc.Clone().(*cluster.Service)
	svc.UpdateStatus = &status
	b.addGroup(reason, store.PutState(svc))
}

// needsRollout says whether a slot has a task of an older template, or two tasks.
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

// isFromRollout says whether the update made the task.
func (b *planBuilder) isFromRollout(t *cluster.Task) bool {
	status := b.svc.UpdateStatus
	return !b.isOutdated(t) && (status.StartedAt == nil || !t.CreatedAt.Before(*status.StartedAt))
}

// firstFailure is the first task of the slot that the update made and that ended by itself before it had run for the time
// that it is watched; nil: none. A slot counts once, however often it is tried. Package reap keeps such a task.
func (b *planBuilder) firstFailure(s *slot) *cluster.Task {
	monitor := b.rolloutConfig().Monitor
	var first *cluster.Task
	for _, t := range s.tasks {
		switch t.Status.State {
		case swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateComplete:
		default:
			continue
		}

		exitedEarly := t.RunningAt.IsZero() || t.EndedAt.Sub(t.RunningAt) <= monitor
		if exitedEarly && b.isFromRollout(t) && (first == nil || t.CreatedAt.Before(first.CreatedAt)) {
			first = t
		}
	}

	return first
}

// busyUntil says until when the slot counts against the update's parallelism: without an end while its new task does not run,
// then for the delay. The zero time: it does not.
func (b *planBuilder) busyUntil(s *slot, delay time.Duration) (until time.Time, starting bool) {
	for _, t := range s.tasks {
		if !b.isFromRollout(t) || t.Attempt > 0 {
			continue
		}

		from := t.EndedAt
		switch {
		case t.Ended():
		case t.Status.State == swarm.TaskStateRunning:
			from = t.RunningAt
		case t.WantsToRun():
			return time.Time{}, true
		}

		if at := from.Add(delay); at.After(until) {
			until = at
		}
	}

	if !b.env.Now.Before(until) {
		until = time.Time{}
	}

	return until, false
}

// advanceRollout replaces running tasks of an older template, as many as the configuration allows, and ends the update when there
// are none left and the new ones have been watched. missing is how many slots have no task yet.
func (b *planBuilder) advanceRollout(active []*slot, missing uint64) {
	cfg := b.rolloutConfig()
	var candidates []*slot
	inProgress := missing // slots in work
	done := missing == 0

	for _, s := range active {
		until, starting := b.busyUntil(s, cfg.Delay)
		outdated := b.isOutdated(s.current)
		serving := b.isServing(s.current)
		switch {
		case outdated && serving:
			candidates = append(candidates, s)
		case outdated, starting, s.current.WantsToRun() && b.evictionReason(s.current) != "": // slot has replaced it just now, or an earlier plan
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

	for _, s := range candidates {
		done = false
		if cfg.Parallelism > 0 && inProgress >= cfg.Parallelism {
			break
		}
		if hasOverlap(s) {
			continue // slot sees to it
		}

		b.updateSlot(s)
		inProgress++
	}

	if done {
		b.completeRollout()
	}
}

// isServing says whether somebody would miss the task.
func (b *planBuilder) isServing(t *cluster.Task) bool {
	return t.WantsToRun() && t.Status.State == swarm.TaskStateRunning && b.evictionReason(t) == ""
}

// hasOverlap says whether a task beside the slot's current one is meant to run until that does.
func hasOverlap(s *slot) bool {
	if !s.current.WantsToRun() {
		return false // it will not: its policy wants no other
	}

	for _, t := range s.tasks {
		if t != s.current && t.WantsToRun() {
			return true
		}
	}

	return false
}

func (b *planBuilder) completeRollout() {
	status := *b.svc.UpdateStatus
	status.CompletedAt = &b.env.Now
	status.State, status.Message = swarm.UpdateStateCompleted, "update completed"
	if b.isRollback() {
		status.State, status.Message = swarm.UpdateStateRollbackCompleted, "rollback completed"
	}

	b.setUpdateStatus("all tasks have the template", status)
}

// updateSlot replaces the slot's task by one of the service's template. A task that runs is stopped first, or left to stand
// in if the configuration says so.
func (b *planBuilder) updateSlot(s *slot) {
	cur := s.current
	t := b.newTask(s.slotID)
	if b.isServing(cur) && b.rolloutConfig().Order == swarm.UpdateOrderStartFirst && b.canRunBeside(t, cur) {
		b.addGroup(s.String()+" is updated, the new task first", store.Create(t), b.claimChange(s, t))
		return
	}

	if b.mayBeRunning(cur) || b.hasStoppingTask(s) {
		b.deferStart(t)
	}

	b.replaceTask(s, t, "it is updated")
}

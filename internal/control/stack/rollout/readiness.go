package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/depends"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/monitor/status"
)

// The checks in this file are for services in the mode "compose". They end a rollout whose update would
// otherwise wait forever, or succeed with a site that nobody can reach.

// findDeadPort returns the failure of a change that points a route or a published port at a container port on which the
// running tasks do not listen. Such a change replaces no task, so no new task would notice.
func (v *View) findDeadPort(c *cluster.ServiceChange) *Failure {
	s := v.services[c.Name]
	if s == nil || c.Spec == nil || c.Progress != cluster.ChangeWaits {
		return nil
	}
	if !cluster.IsComposeMode(c.Spec.Labels) || !cluster.WaitsForPorts(c.Spec.Labels) {
		return nil
	}

	count := TaskCount(c.Spec)
	stopsAllTasks := count != nil && *count == 0
	if stopsAllTasks || !cluster.SameTasks(&s.Spec, c.Spec) {
		return nil
	}

	var routed []cluster.RoutedPort
	if v.snap.Edge() != nil {
		routed = cluster.RoutedPorts(c.Spec)
	}
	for _, t := range v.tasksOf(c.Name) {
		if !status.IsRunning(v.snap, t) {
			continue
		}
		if finding := t.CheckPorts(routed, cluster.TargetsToKeepServing(&s.Spec, c.Spec, t)); finding != nil {
			return v.Fail(c.Name, finding.Message)
		}
	}
	return nil
}

// findHopelessStart returns the failure of a changed service for whose tasks waiting is of no use, or nil.
func (v *View) findHopelessStart(c *cluster.ServiceChange) *Failure {
	s := v.services[c.Name]
	if !cluster.IsComposeMode(c.Spec.Labels) || v.verdicts[c.Name].State == status.Up {
		return nil
	}

	timeout := cluster.ReadyTimeout(c.Spec.Labels)
	for _, t := range v.tasksOf(c.Name) {
		switch moved := v.findMovedPort(c, t); {
		case moved != nil && v.hadTimeToStart(s, cluster.RestTime):
			// A wait for the stack's other services can make that much longer.
			return v.Fail(c.Name, fmt.Sprintf("%s; it has been idle for at least %s", moved.Message, cluster.RestTime))
		case readiness.IsIdle(v.snap, t) && t.WantsToRun() && !t.Ended() && v.hadTimeToStart(s, cluster.IdleTime):
			cause := cmp.Or(t.Finding, &cluster.Finding{Message: "has not passed its health check"})
			return v.Fail(c.Name, cause.Message+"; it has been idle for at least a minute")
		case !readiness.IsOverdue(t):
		case !v.hasPassed(t.CreatedAt.Add(timeout)): // this revision may have raised the timeout
		case t.Startup.IsUnconnected, t.HasListener(), readiness.ListensElsewhere(v.snap, t):
			// A program opens its port after its migrations, so going back interrupts none.
			return v.Fail(c.Name, t.Finding.Message)
		default:
			return failedBy(c.Name, t.Finding.Message) // going back would kill what may be migrating a database
		}
	}

	for _, finding := range v.listCauses(s) {
		if finding.Kind.IsPermanent() {
			return v.Fail(c.Name, finding.Message)
		}
	}

	// A first revision harms nobody while it waits, and goes live by itself once there is room.
	if !v.hasFallback {
		return nil
	}
	if reason := v.findLongWaitForNode(c); reason != "" {
		return v.Fail(c.Name, fmt.Sprintf("no node took its new task within %s: %s", timeout, reason))
	}
	return nil
}

// findMovedPort returns why clients cannot reach a task that has come to rest with its port in the wrong place, or nil.
// Such a task would fail after a minute too, but by then the waiting connections have been refused.
func (v *View) findMovedPort(c *cluster.ServiceChange, t *cluster.Task) *cluster.Finding {
	if !readiness.RestsOnOtherPort(v.snap, t) {
		return nil
	}

	// Only the task's node knows which port its image exposes, so the task could not be told to await that one.
	proxied := status.FindProxiedPorts(v.snap, store.List[*cluster.Service](v.snap), c.Spec)
	routed := slices.DeleteFunc(proxied, func(p cluster.RoutedPort) bool {
		isStillExposed := p.IsImplied && slices.Contains(t.ExpectedPorts(), t.ExposedPort)
		return !isStillExposed && !slices.Contains(t.AwaitedPorts, p.Port)
	})
	if v.snap.Edge() != nil {
		routed = append(routed, cluster.RoutedPorts(c.Spec)...)
	}

	published := cluster.PublishedTargets(c.Spec)
	awaited := slices.DeleteFunc(slices.Clone(t.AwaitedPorts), func(port uint16) bool {
		return !slices.Contains(published, port)
	})

	// Its node may still be waiting for a port that is unused on purpose, so the task's own finding is not enough.
	settled := cluster.ShallowCopy(t)
	settled.Startup.HasMissedPorts = true
	return cmp.Or(t.CheckPorts(routed, awaited), v.explainMissedPorts(v.services[c.Name], settled))
}

// waitsForItsClients reports whether a changed service has moved a port that only other changed services use. They must
// go ahead of their turn, because only their new versions show whether the move was meant.
func (v *View) waitsForItsClients(c *cluster.ServiceChange) bool {
	s := v.services[c.Name]
	if s == nil || c.Progress != cluster.ChangeMade || v.hasUnchangedClient(s) {
		return false
	}

	// A route, a published port or a health check decides the question without them.
	if s.WantsEdge() || len(cluster.PublishedTargets(&s.Spec)) > 0 || cluster.HasHealthCheck(&s.Spec) {
		return false
	}
	return slices.ContainsFunc(v.tasksOf(c.Name), func(t *cluster.Task) bool {
		return readiness.RestsOnOtherPort(v.snap, t)
	})
}

// hadTimeToStart reports whether the stack's other services have been ready for so long that an idle task of this
// service cannot be waiting for them.
func (v *View) hadTimeToStart(s *cluster.Service, wait time.Duration) bool {
	readyAt, areReady := v.findOthersReadyAt(s)
	return areReady && v.hasPassed(readyAt.Add(wait))
}

// findUnreachableTask returns the failure of a changed service whose new task has started, but which its clients cannot
// reach, or nil. A port that is merely idle is no failure, since it may be unused on purpose.
func (v *View) findUnreachableTask(c *cluster.ServiceChange) *Failure {
	s := v.services[c.Name]
	if s == nil || c.Spec == nil || c.Progress != cluster.ChangeMade {
		return nil
	}
	return v.findUnreachableSince(s, v.rollout.StartedAt)
}

// FindNeverReached returns the failure of a service that no client can reach, in a stack that has never been live. Such
// a stack is not rolled back, so the task that has failed one revision still runs in the next.
func (v *View) FindNeverReached() *Failure {
	if v.hasFallback {
		return nil
	}

	for _, name := range slices.Sorted(maps.Keys(v.services)) {
		if t := v.findUnreachableSince(v.services[name], time.Time{}); t != nil {
			return t
		}
	}
	return nil
}

// findUnreachableSince returns the failure of a task, created since that time, which its clients cannot reach.
func (v *View) findUnreachableSince(s *cluster.Service, since time.Time) *Failure {
	if !cluster.WaitsForPorts(s.Spec.Labels) {
		return nil
	}

	for _, t := range v.tasksOf(s.Spec.Name) {
		isAlive := readiness.IsStarting(t) || status.IsRunning(v.snap, t)
		if !t.Startup.HasMissedPorts || !isAlive || t.CreatedAt.Before(since) {
			continue
		}
		if finding := v.explainMissedPorts(s, t); finding != nil {
			return v.Fail(s.Spec.Name, finding.Message)
		}
	}
	return nil
}

// explainMissedPorts returns why clients cannot reach a task that does without some of its expected ports, or nil.
func (v *View) explainMissedPorts(s *cluster.Service, t *cluster.Task) *cluster.Finding {
	switch published := cluster.PublishedTargets(&s.Spec); {
	case s.WantsEdge() && v.snap.Edge() != nil: // its routes have their own check
	case len(published) > 0:
		return status.FindWrongBind(t, published)
	case t.Startup.IsCalled && v.areOthersReplaced(s):
		for _, port := range t.ExpectedPorts() {
			if finding := t.ExplainFormerPort(port); finding != nil {
				return finding
			}
		}
	case v.hasUnchangedClient(s), v.isHiddenFromClients(s, t):
		return t.CheckFormerPorts()
	}
	return nil
}

// areOthersReplaced reports whether the revision's other services run their new versions. Until then, a caller of a
// former port may be about to be replaced by a version that uses the new one.
func (v *View) areOthersReplaced(s *cluster.Service) bool {
	return !slices.ContainsFunc(v.rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.Name != s.Spec.Name && !v.hasFinished(c) && !v.isOnlySettling(c)
	})
}

// isOnlySettling reports whether a change has replaced all tasks, and waits for nothing but their settling. A TCP proxy
// reads no request until it has reached the application, so it does not settle while that is on a wrong port.
func (v *View) isOnlySettling(c *cluster.ServiceChange) (isSettling bool) {
	s := v.services[c.Name]
	if s == nil || c.Progress != cluster.ChangeMade {
		return false
	}

	for t := range v.snap.TasksByService(s.ID) {
		if t.Ended() {
			continue
		}

		// Within the monitor period, the report of a waiting caller may still be about the old task.
		isNew := t.MatchesService(s) && status.IsRunning(v.snap, t)
		if !isNew || !v.hasPassed(t.RunningAt.Add(status.DefaultMonitorPeriod)) {
			return false
		}
		isSettling = isSettling || t.Startup.IsSettling
	}
	return isSettling
}

// isHiddenFromClients reports whether a task has bound a former port to loopback and opened no other, although a
// service depends on s. Even a changed client cannot follow it there.
func (v *View) isHiddenFromClients(s *cluster.Service, t *cluster.Task) bool {
	finding := t.CheckFormerPorts()
	if finding == nil || finding.Kind != cluster.FindingLoopback || t.HasListener() {
		return false
	}
	return v.hasClientAmong(slices.Collect(maps.Keys(v.services)), s)
}

// hasUnchangedClient reports whether a service that the revision leaves alone depends on s. Nothing can have told that
// service about a new port.
func (v *View) hasUnchangedClient(s *cluster.Service) bool {
	return v.hasClientAmong(v.rollout.Unchanged, s)
}

// hasClientAmong reports whether one of the named services depends on s.
func (v *View) hasClientAmong(names []string, s *cluster.Service) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		// A job that has finished needs no port, such as the one on which a store has waited for its key.
		client := v.services[name]
		return client != nil && client.DependsOn(s.Spec.Name) && !depends.HasCompleted(v.snap, client)
	})
}

// findLongWaitForNode returns why no node takes a task of the change, if that has lasted for the ready timeout. Nodes
// enforce that timeout only for the tasks that they have started.
func (v *View) findLongWaitForNode(c *cluster.ServiceChange) string {
	s := v.services[c.Name]
	if len(s.UnmetDependencies()) > 0 || cluster.Scheduled(&s.Spec) {
		return ""
	}

	tasks := v.tasksOf(c.Name)
	for t := range v.snap.SideTasks(s.ID) {
		if t.IsHook() {
			tasks = append(tasks, t)
		}
	}

	// A long update makes progress with each task that it creates, starts or ends.
	reason, progressAt := cluster.RoomWait(s.UpdateStatus), c.MovedAt
	for _, t := range tasks {
		progressAt = slices.MaxFunc([]time.Time{progressAt, t.CreatedAt, t.RunningAt, t.EndedAt}, time.Time.Compare)
		if t.NodeID == "" && t.WantsToRun() && t.Status.Err != "" {
			reason = t.Status.Err
		}
	}

	if reason == "" || !v.hasPassed(progressAt.Add(cluster.ReadyTimeout(c.Spec.Labels))) {
		return ""
	}
	return reason
}

// listCauses returns the findings of a service that this rollout has brought about. Those of earlier tasks do not
// count, since this may be the deploy that fixes them.
func (v *View) listCauses(s *cluster.Service) []cluster.Finding {
	return slices.DeleteFunc(status.Diagnose(v.snap, s, v.now), func(f cluster.Finding) bool {
		t, hasTask := store.Get[*cluster.Task](v.snap, f.TaskID)
		isEarlier := hasTask && t.Ended() && t.CreatedAt.Before(v.rollout.StartedAt)
		return isEarlier || (f.IsOutdated && !f.WasRolledBack)
	})
}

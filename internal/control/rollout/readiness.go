package rollout

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// The checks in this file are for services with the behaviors of 0.5. They end a rollout whose update would
// otherwise wait forever, or succeed with a site that nobody can reach.

// findDeadPort returns the trouble with a change that points a route or a published port at a container port on which
// the running tasks do not listen. Such a change replaces no task, so no new task would notice.
func (v *View) findDeadPort(c *cluster.ServiceChange) *Trouble {
	s := v.services[c.Name]
	if s == nil || c.Spec == nil || c.Progress != cluster.ChangeWaits {
		return nil
	}
	if !cluster.BehaviorOf(c.Spec.Labels).WaitsForPorts || !cluster.WaitsForPorts(c.Spec.Labels) {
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

// findHopelessStart returns the trouble with a changed service for whose tasks waiting is of no use, or nil.
func (v *View) findHopelessStart(c *cluster.ServiceChange) *Trouble {
	s := v.services[c.Name]
	if !cluster.BehaviorOf(c.Spec.Labels).HasReadyTimeout || v.verdicts[c.Name].State == status.Up {
		return nil
	}

	timeout := cluster.ReadyTimeout(c.Spec.Labels)
	for _, t := range v.tasksOf(c.Name) {
		// The task's own verdict may be older than a timeout that this revision has raised.
		isOverdue := t.Finding != nil && t.Finding.IsOverdue && t.WantsToRun() && !t.Ended()
		if isOverdue && v.hasPassed(t.CreatedAt.Add(timeout)) {
			return failedBy(c.Name, t.Finding.Message) // going back would kill what may be a migration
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

// findLongWaitForNode returns why no node takes a task of the change, if that has lasted for the ready timeout. Nodes
// enforce that timeout only for the tasks that they have started.
func (v *View) findLongWaitForNode(c *cluster.ServiceChange) string {
	s := v.services[c.Name]
	if len(s.UnmetDependencies()) > 0 || cluster.Scheduled(&s.Spec) {
		return ""
	}

	tasks := v.tasksOf(c.Name)
	for t := range v.snap.SideTasks(s.ID) {
		if t.IsStep() {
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

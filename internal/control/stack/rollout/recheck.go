package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// A change to a database can break a web service that the rollout does not touch. So when all changes are done, the
// rollout asks the tasks of the services in Rollout.Healthy for a health check, and waits until each has passed one.
// They must also answer their routes; see routes.go.

const (
	// maxRecheckedTasks is how many tasks of one service are asked. They all have one spec, and each costs two writes.
	maxRecheckedTasks = 3

	// defaultHealthRetries is Docker's default.
	defaultHealthRetries = 3

	brokenByOthers = "was healthy before this revision, which does not change it: "
)

// ListHealthy names the unchanged services that are up when a stack's rollout begins, and that its changes could break.
func ListHealthy(snap *store.Snapshot, stack *cluster.Stack) (names []string) {
	r := stack.Rollout
	if !r.IsStaged || len(r.Changes) == 0 || len(r.Unchanged) == 0 {
		return nil
	}

	v := NewView(snap, stack, r.StartedAt)
	for _, name := range r.Unchanged {
		s := v.services[name]
		isChecked := s != nil && cluster.IsComposeMode(s.Spec.Labels) && s.JobStatus == nil
		// A sleeping service counts as healthy, since only a service that is up falls asleep.
		if isChecked && (v.verdicts[name].State == status.Up || intent.OfSleep(s).IsAboutSleep()) {
			names = append(names, name)
		}
	}
	return names
}

// TasksToRecheck returns the tasks to ask for a health check. isDue is false until all changes have taken effect, and
// after the tasks were asked.
func (v *View) TasksToRecheck() (tasks []*cluster.Task, isDue bool) {
	r, names := v.rollout, v.listRechecked()
	if len(names) == 0 || r.Recheck != nil || len(r.Undo) > 0 || !v.haveChangesSettled() {
		return nil, false
	}

	for _, name := range names {
		able := slices.DeleteFunc(v.tasksOf(name), func(t *cluster.Task) bool { return !v.canAnswer(t) })
		tasks = append(tasks, able[:min(len(able), maxRecheckedTasks)]...)
	}
	return tasks, true
}

// haveChangesSettled reports whether all changed services are up, and the removed services have stopped.
func (v *View) haveChangesSettled() bool {
	isStopping := func(c *cluster.ServiceChange) bool {
		return c.Spec == nil && slices.ContainsFunc(slices.Collect(v.snap.TasksByService(c.ID)), v.snap.MayBeRunning)
	}
	return v.IsWritten() && len(v.listUnfinished()) == 0 && !slices.ContainsFunc(v.rollout.Changes, isStopping)
}

// canAnswer reports whether a task runs on a node whose daemon is there.
func (v *View) canAnswer(t *cluster.Task) bool {
	n, ok := v.snap.Node(t.NodeID)
	return ok && status.IsRunning(v.snap, t) && !n.IsStopped()
}

// owesRecheck reports whether this rollout has asked a task, and no health check has passed since.
func (v *View) owesRecheck(t *cluster.Task) bool {
	asked := v.rollout.Recheck
	return asked != nil && t.Recheck == asked.Number && t.Rechecked < asked.Number
}

// awaitsRecheck reports whether a service of [View.listRechecked] has yet to show that it still works.
func (v *View) awaitsRecheck(name string) bool {
	isAwaited := func(t *cluster.Task) bool { return v.owesRecheck(t) && v.canAnswer(t) }
	return v.rollout.Recheck == nil || slices.ContainsFunc(v.tasksOf(name), isAwaited)
}

// findBreakage returns how the revision has broken a service of Rollout.Healthy, or "".
func (v *View) findBreakage(name string) string {
	asked := v.rollout.Recheck
	if asked == nil || v.services[name] == nil {
		return ""
	}
	if verdict := v.verdicts[name]; verdict.State == status.Failed {
		return verdict.Reason
	}

	tasks := v.tasksOf(name)
	timeout := cluster.ReadyTimeout(v.services[name].Spec.Labels)
	for _, t := range tasks {
		finding := cmp.Or(t.Finding, &cluster.Finding{Message: "has not passed its health check since"})
		failsHealthCheck := finding.Kind == cluster.FindingHealthCheck
		isRestarting := t.WantsToRun() && (t.Status.State == swarm.TaskStateStarting || t.IsUnhealthy())

		var patience time.Duration
		switch {
		case v.owesRecheck(t) && status.HasFailed(t) && failsHealthCheck:
			return finding.Message // it has used up its own retries
		case isRestarting && failsHealthCheck:
			patience = min(timeout, recoveryTime(tasks))
		case isRestarting && t.Finding != nil, v.owesRecheck(t) && v.canAnswer(t):
			patience = timeout
		default:
			continue
		}

		if v.hasPassed(asked.AskedAt.Add(patience)) {
			return finding.Message
		}
	}
	return ""
}

// recoveryTime returns how long a service that was restarted during the rollout gets to pass its health check: as long
// as its tasks have taken to start before, and then its own retries.
func recoveryTime(tasks []*cluster.Task) time.Duration {
	check := cmp.Or(tasks[0].Spec.ContainerSpec.Healthcheck, &container.HealthConfig{})
	start := check.StartPeriod
	for _, t := range tasks {
		if !t.RunningAt.IsZero() {
			start = max(start, t.RunningAt.Sub(status.DueAt(t)))
		}
	}

	retries := time.Duration(cmp.Or(check.Retries, defaultHealthRetries))
	return usualStart + start + retries*cmp.Or(check.Interval, status.DefaultHealthInterval)
}

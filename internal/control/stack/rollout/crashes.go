package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/stack/readiness"
	"shoal.dev/shoal/internal/monitor/status"
)

// A program that needs longer to reach its crash than the monitor period counts as up between its crashes. So a rollout
// goes on watching a changed service until the revision is live.

const (
	// crashMargin is how much longer than its crashed tasks a new task must run to count as up.
	crashMargin = 3 * time.Second
	// maxProbation bounds that time.
	maxProbation = time.Minute
)

// reviseVerdicts corrects the verdicts on the changed services whose crashes no update has judged.
func (v *View) reviseVerdicts() {
	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if s == nil || c.Progress != cluster.ChangeMade || v.verdicts[c.Name].State == status.Failed {
			continue
		}
		if !cluster.IsComposeMode(s.Spec.Labels) || toleratesFailures(&s.Spec) {
			continue
		}

		v.verdicts[c.Name] = v.judgeLateCrashes(s, v.verdicts[c.Name])
		if t := v.findUnexplainedCrash(s); t != nil && v.verdicts[c.Name].State == status.Starting {
			reason := "its task has crashed: " + status.DescribeExit(&s.Service, t.Task)
			if t.Finding != nil { // such as a missing program
				reason = t.Finding.Message
			}
			v.verdicts[c.Name] = status.Verdict{State: status.Failed, Reason: reason}
		}
	}
}

// findUnexplainedCrash returns a task that has crashed although the rest of the stack had long been ready, or nil.
// An update fails at its first crash anyway, but a new service has no update, and would be restarted five times.
func (v *View) findUnexplainedCrash(s *cluster.Service) *cluster.Task {
	// A first deploy takes nothing down, and its programs may be waiting for something outside the stack.
	crashes := v.listCrashes(s)
	if len(crashes) == 0 || !v.hasFallback || !v.isStaged() {
		return nil
	}

	readyAt, areReady := v.findOthersReadyAt(s)
	doneAt, areDone := v.findJobsDoneAt()
	dueAt := status.DueAt(crashes[0])

	// A broker that this revision has started may run for long before it listens, and nothing shows when that was.
	wereUntouched := areReady && readyAt.Before(v.rollout.StartedAt)
	if !wereUntouched || !areDone || dueAt.Sub(readyAt) < cluster.RestTime || dueAt.Before(doneAt) {
		return nil
	}
	return crashes[0]
}

// findJobsDoneAt returns when the last of the revision's jobs has ended. A program may exit until a job has made its
// tables, without naming that job in depends_on.
func (v *View) findJobsDoneAt() (at time.Time, areDone bool) {
	for _, c := range v.rollout.Changes {
		if c.Spec == nil || !cluster.IsJob(c.Spec) || cluster.Scheduled(c.Spec) {
			continue
		}
		if !v.hasFinished(c) {
			return at, false
		}

		for _, t := range v.tasksOf(c.Name) {
			if t.EndedAt.After(at) {
				at = t.EndedAt
			}
		}
	}
	return at, true
}

// judgeLateCrashes returns the verdict on a service that has so far been judged without its late crashes.
func (v *View) judgeLateCrashes(s *cluster.Service, verdict status.Verdict) status.Verdict {
	crashes := v.listLateCrashes(s)
	if len(crashes) == 0 {
		return verdict
	}

	// Many programs exit until their database is there, so only a task that has started after the others is at fault.
	newest := crashes[0]
	if readyAt, areReady := v.findOthersReadyAt(s); areReady && !newest.RunningAt.Before(readyAt) {
		ranFor := newest.EndedAt.Sub(newest.RunningAt).Round(time.Second)
		reason := fmt.Sprintf("its task has crashed after %s: %s", ranFor, status.DescribeExit(&s.Service, newest.Task))
		return status.Verdict{State: status.Failed, Reason: reason}
	}

	if verdict.State == status.Up && !v.hasOutlasted(s, crashes) {
		return status.Verdict{State: status.Starting, Reason: "its task must outlast one that has crashed"}
	}
	return verdict
}

// toleratesFailures reports whether the user has asked for an update to go on although tasks fail.
func toleratesFailures(spec *swarm.ServiceSpec) bool {
	c := spec.UpdateConfig
	return c != nil && (c.FailureAction == swarm.UpdateFailureActionContinue || c.MaxFailureRatio > 0)
}

// listLateCrashes returns the replicas of this rollout that have crashed after their monitor period, the newest first.
// The update's failure action and the count of exits judge the earlier crashes.
func (v *View) listLateCrashes(s *cluster.Service) []*cluster.Task {
	return slices.DeleteFunc(v.listCrashes(s), func(t *cluster.Task) bool {
		return t.RunningAt.IsZero() || t.EndedAt.Sub(t.RunningAt) <= status.MonitorPeriod(&s.Service)
	})
}

// listCrashes returns the replicas of this rollout that have crashed, the newest first.
func (v *View) listCrashes(s *cluster.Service) []*cluster.Task {
	if cluster.IsJob(&s.Spec) || s.KeepsPrevious() || v.changes[s.Spec.Name].IsAwaited {
		return nil
	}

	return slices.DeleteFunc(v.tasksOf(s.Spec.Name), func(t *cluster.Task) bool {
		// A machine that goes down is not the program's fault.
		hasCrashed := t.Status.State == swarm.TaskStateFailed && t.Status.Message != cluster.TaskUnwatchedMessage
		return !hasCrashed || t.CreatedAt.Before(v.rollout.StartedAt)
	})
}

// hasOutlasted reports whether each running task has run for longer than the crashed ones did.
func (v *View) hasOutlasted(s *cluster.Service, crashes []*cluster.Task) bool {
	var probation time.Duration
	for _, t := range crashes {
		probation = max(probation, min(t.EndedAt.Sub(t.RunningAt)+crashMargin, maxProbation))
	}

	return !slices.ContainsFunc(v.tasksOf(s.Spec.Name), func(t *cluster.Task) bool {
		return status.IsRunning(v.snap, t) && !v.hasPassed(t.RunningAt.Add(probation))
	})
}

// findOthersReadyAt returns since when the services for which s may wait have run without a change. areReady is false
// while one of them is starting. Failing services do not count. Otherwise each of two failing services would seem to
// wait for the other.
func (v *View) findOthersReadyAt(s *cluster.Service) (at time.Time, areReady bool) {
	for name, other := range v.services {
		if other == s || other.JobStatus != nil || len(other.UnmetDependencies()) > 0 || !v.mayWaitFor(s, other) {
			continue
		}

		tasks := v.tasksOf(name)
		isFailing := func(t *cluster.Task) bool {
			isStuck := readiness.IsIdle(v.snap, t) || readiness.RestsOnOtherPort(v.snap, t) ||
				readiness.FailsItsRoute(t)
			return (status.HasFailed(t) && t.EndedAt.After(v.rollout.StartedAt)) || (isStuck && !t.Ended())
		}
		if slices.ContainsFunc(tasks, isFailing) && !s.DependsOn(name) {
			continue
		}

		for _, t := range tasks {
			switch {
			case !t.WantsToRun() || t.Ended():
			case t.RunningAt.IsZero():
				return at, false
			case t.RunningAt.After(at):
				at = t.RunningAt
			}
		}
	}
	return at, true
}

// mayWaitFor reports whether the program of s may need another service in order to start. Without this, a worker that
// is replaced together with its web service would seem to explain every crash of that service's first task.
func (v *View) mayWaitFor(s, other *cluster.Service) bool {
	switch {
	case !v.hasFallback, s.DependsOn(other.Spec.Name):
		return true
	case other.DependsOn(s.Spec.Name):
		return false
	}
	return !v.isKnownWorker(other)
}

// isKnownWorker reports whether a service ran before the rollout, and has never shown a sign of taking connections.
func (v *View) isKnownWorker(s *cluster.Service) bool {
	// Its health check may test a Unix socket, and on the host's network no listeners are reported.
	if cluster.HasHealthCheck(&s.Spec) || cluster.UsesNetwork(&s.Spec.TaskTemplate, cluster.HostNetwork) {
		return false
	}

	tasks := slices.Collect(v.snap.TasksByService(s.ID))
	ranBefore := func(t *cluster.Task) bool { return !t.RunningAt.IsZero() && t.RunningAt.Before(v.rollout.StartedAt) }
	return slices.ContainsFunc(tasks, ranBefore) && !slices.ContainsFunc(tasks, (*cluster.Task).HasListener)
}

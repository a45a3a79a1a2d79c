package rollout

import (
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// A program that needs longer to reach its crash than the monitor period counts as up between its crashes. So the
// verdict on a changed service stays open until the revision is live. See ADR 114.

const (
	// crashMargin is how much longer than its crashed tasks a new task must run to count as up.
	crashMargin = 3 * time.Second
	// maxProbation bounds that time.
	maxProbation = time.Minute
)

// reviseVerdicts corrects the verdicts on the changed services whose tasks have crashed after they counted as up.
func (v *View) reviseVerdicts() {
	for _, c := range v.rollout.Changes {
		s := v.services[c.Name]
		if s == nil || c.Progress != cluster.ChangeMade || v.verdicts[c.Name].State == status.Failed {
			continue
		}
		if cluster.BehaviorOf(s.Spec.Labels).JudgesAtTheEnd && !toleratesFailures(&s.Spec) {
			v.verdicts[c.Name] = v.judgeLateCrashes(s, v.verdicts[c.Name])
		}
	}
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
	if cluster.IsJob(&s.Spec) || s.KeepsPrevious() || v.changes[s.Spec.Name].IsAwaited {
		return nil
	}

	return slices.DeleteFunc(v.tasksOf(s.Spec.Name), func(t *cluster.Task) bool {
		// A machine that goes down is not the program's fault.
		hasCrashed := t.Status.State == swarm.TaskStateFailed && t.Status.Message != cluster.TaskUnwatchedMessage
		hasCounted := !t.RunningAt.IsZero() && t.EndedAt.Sub(t.RunningAt) > status.MonitorPeriod(&s.Service)
		return !hasCrashed || !hasCounted || t.CreatedAt.Before(v.rollout.StartedAt)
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

// findOthersReadyAt returns since when the stack's other services have run without a change. areReady is false while
// one of them is starting. Services that fail by themselves do not count, or two would excuse each other for ever.
func (v *View) findOthersReadyAt(s *cluster.Service) (at time.Time, areReady bool) {
	for name, other := range v.services {
		if other == s || other.JobStatus != nil || len(other.UnmetDependencies()) > 0 {
			continue
		}

		tasks := v.tasksOf(name)
		isFailing := func(t *cluster.Task) bool {
			return (status.HasFailed(t) && t.EndedAt.After(v.rollout.StartedAt)) || (v.isIdle(t) && !t.Ended())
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

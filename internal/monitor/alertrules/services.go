package alertrules

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// deployGrace is how long a new or updated service may take to pull its image and start.
	deployGrace = 5 * time.Minute

	maxLimitShare = 0.95
)

// serviceDown also holds while the only tasks are starting. The alert's time runs from there, and it fires if the start
// is late.
func serviceDown(w *World, s *service) Verdict {
	switch {
	case s.JobStatus != nil:
		return fine("needs no tasks now")
	case s.Running > 0 && !s.IsUnreachable:
		return fine("runs again")
	case s.IsExcused():
		return unknown()
	case !s.LacksServer():
		return fine("needs no tasks now")
	}

	v := w.describeShortage(s)
	if w.hasGoneLive(s) {
		v.Wait = 0
	}
	v.Wait = max(v.Wait, w.findStartTime(s))
	return v
}

// findStartTime returns how long a planned start of the service may take, or 0 if its tasks are missing for another
// reason.
func (w *World) findStartTime(s *service) time.Duration {
	switch stack := w.snap.StackOf(s.Service); {
	case s.Intent.Effects().Alerts != intent.AlertsFireIfLate, s.Intent.Reason.IsAboutSleep():
		return 0
	case s.StartTime == 0 && stack != nil && stack.IsRollingOut(): // a restore has removed the earlier tasks
		return deployGrace
	case s.IsStuck:
		return 0
	}
	return s.StartTime
}

// hasGoneLive reports whether the deploy of the service's current spec has succeeded, so that it needs no more time to
// start.
func (w *World) hasGoneLive(s *service) bool {
	stack, ok := store.Get[*cluster.Stack](w.snap, s.Spec.Labels[cluster.LabelStack])
	if !ok || stack.Latest().State != cluster.RevisionLive || status.IsUpdating(&s.Service.Service) {
		return false
	}

	// A `service update` may have changed the spec since the deploy.
	hasRun := func(t *cluster.Task) bool { return !t.RunningAt.IsZero() && t.MatchesService(s.Service) }
	return slices.ContainsFunc(s.Slots, func(slot status.Slot) bool { return slices.ContainsFunc(slot, hasRun) })
}

func serviceShort(w *World, s *service) Verdict {
	switch {
	case s.JobStatus != nil || s.Wanted == 0:
		return fine("needs no tasks now")
	case s.Running >= s.Wanted:
		return fine("has all its tasks again")
	case s.IsExcused(), s.LacksServer(): // service-down takes over
		return unknown()
	case status.IsUpdating(&s.Service.Service) && !s.IsStuck && !s.IsTooEarly: // a long update always lacks a task
		return unknown()
	}
	return w.describeShortage(s)
}

func (w *World) describeShortage(s *service) Verdict {
	v := problem("%s", s.Verdict.Problem).because(s.Verdict.Cause)
	if s.Verdict.Rule != status.RuleDown && s.Verdict.Rule != status.RuleShort {
		v = problem("%s", s.DescribeShortage()).because(w.describeCause(s))
	}

	if w.now.Sub(s.UpdatedAt) < deployGrace {
		v.Wait = deployGrace
	}
	return v
}

func sleepKilled(_ *World, s *service) Verdict {
	switch {
	case s.Verdict.Rule == status.RuleSleepKilled:
		return problem("%s", s.Verdict.Problem).because(s.Verdict.Cause)
	case !cluster.MaySleep(&s.Spec):
		return fine("no longer sleeps")
	case s.Intent.Reason == intent.FallingAsleep, status.FindKill(s.Service, s.Slots) != nil:
		return unknown() // or each visitor would end the alert, and each sleep would send it again
	}
	return fine("is no longer killed as it falls asleep")
}

func (w *World) describeCause(s *service) string {
	return status.DescribeCause(w.snap, s.Service, w.now)
}

func taskMemory(_ *World, s *service) Verdict {
	switch {
	case s.usage != nil && s.usage[usage.LimitPeak] > maxLimitShare:
		return problem("has a task at %.0f %% of its memory limit", 100*s.usage[usage.LimitPeak]).
			because("at the limit it is killed: raise --limit-memory")
	case s.partial:
		return unknown()
	}
	return fine("is clear of its memory limit again")
}

func taskKilled(w *World, s *service) Verdict {
	kill := s.lastKill
	switch {
	case w.signals.Reports == nil:
		return unknown()
	case kill == nil:
		return fine("has not run out of memory again")
	}

	victim := kill.Name
	if kill.Survived {
		victim = "a process of " + victim
	}
	return problem("ran out of memory").because(fmt.Sprintf("the kernel killed %s on %s", victim, kill.Node))
}

// roomPatience is the age from which an update that waits for room raises an alert.
const roomPatience = 5 * time.Minute

func updateFailed(w *World, s *service) Verdict {
	u := cmp.Or(s.UpdateStatus, &swarm.UpdateStatus{})
	hint := func() string {
		return fmt.Sprintf("%s; see 'shoal service explain %s'", cmp.Or(w.describeCause(s), u.Message), s.Spec.Name)
	}

	if cluster.RoomWait(u) != "" && u.StartedAt != nil && w.now.Sub(*u.StartedAt) > roomPatience {
		return problem("has an update that waits for room").because(hint())
	}

	switch {
	case s.Intent.Reason == intent.Restoring: // it stops a running hook, which pauses the update that it replaces
		return unknown()
	case status.HasHealedRestart(w.snap, s.Service, w.now):
		return fine("is up after its restart")
	case u.State == swarm.UpdateStatePaused, u.State == swarm.UpdateStateRollbackPaused:
		return problem("%s", status.DescribePause(&s.Service.Service)).because(hint())
	case status.WasRolledBack(s.Service, w.now):
		return problem(status.RolledBack).because(hint())
	case u.State == swarm.UpdateStateRollbackStarted, u.State == swarm.UpdateStateRollbackCompleted:
		return fine("is on its previous version")
	}
	return fine("was updated again")
}

func jobFailed(_ *World, s *service) Verdict {
	if s.Schedule == nil || s.Schedule.Next.IsZero() {
		return fine("is no longer scheduled")
	}

	for _, run := range slices.Backward(s.Schedule.Runs) {
		switch run.Result {
		case cluster.RunComplete:
			return fine("has completed a run")
		case cluster.RunFailed:
			return problem("failed in run %d", run.Run).because(run.Reason)
		case cluster.RunReplaced:
			return problem("did not finish run %d", run.Run).because("the next run replaced it")
		case cluster.RunSkipped:
			return problem("skipped a run").because(run.Reason)
		}
	}

	return unknown()
}

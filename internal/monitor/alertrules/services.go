package alertrules

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// deployGrace is how long a new or updated service may take to pull its image and start.
	deployGrace = 5 * time.Minute

	maxLimitShare = 0.95
)

func serviceDown(w *World, s *service) Verdict {
	switch {
	case s.JobStatus != nil || s.Wanted == 0:
		return fine("needs no tasks now")
	case s.Running > 0 && !s.IsUnreachable:
		return fine("runs again")
	case s.Sleep.IsDormant() && !s.IsStuck: // it is waking
		return unknown()
	}

	v := w.describeShortage(s)
	if w.hasGoneLive(s) {
		v.Wait = 0
	}
	return v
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
	case s.Running == 0, s.IsUnreachable: // service-down takes over
		return unknown()
	case s.Sleep.IsDormant() && !s.IsStuck: // it is waking
		return unknown()
	case status.IsUpdating(&s.Service.Service) && !s.IsStuck: // a long update always lacks a task
		return unknown()
	}
	return w.describeShortage(s)
}

func (w *World) describeShortage(s *service) Verdict {
	v := problem("has %d of %d tasks", s.Running, s.Wanted)
	if s.IsUnreachable {
		v = problem("is unreachable")
	}
	if w.now.Sub(s.UpdatedAt) < deployGrace {
		v.Wait = deployGrace
	}

	return v.because(w.describeCause(s))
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

	switch u.State {
	case swarm.UpdateStatePaused:
		if status.HasHealedRestart(w.snap, s.Service, w.now) {
			return fine("is up after its restart")
		}
		return problem("has a paused update").because(hint())
	case swarm.UpdateStateRollbackPaused:
		return problem("has a paused rollback").because(hint())
	case swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted:
		automatic := s.PreviousSpec == nil // a user's rollback swaps the specs
		if automatic && w.now.Sub(s.UpdatedAt) < status.RollbackMemory {
			return problem("was rolled back after a failed update").because(hint())
		}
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

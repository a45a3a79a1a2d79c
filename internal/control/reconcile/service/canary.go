package service

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/verdict"
	"shoal.dev/shoal/internal/volume/homes"
)

// canaryPollInterval is how often a service in its canary phase is replanned, since its standing changes without any
// event.
const canaryPollInterval = 5 * time.Second

// CanaryObserver is an optional interface of a [reconcile.Observed]. Without it, only a user promotes canaries.
type CanaryObserver interface {
	// CanaryStanding returns the counts and the time of the service's current canary phase, since it began or this
	// manager became the leader. It is zero before the first round.
	CanaryStanding(svc *cluster.Service) verdict.Standing
}

// splitCanaries separates the ordinary slots from those that canaries hold.
func splitCanaries(active []*slot) (ordinary, canaries []*slot) {
	for _, s := range active {
		if s.current.IsCanary() {
			canaries = append(canaries, s)
		} else {
			ordinary = append(ordinary, s)
		}
	}
	return ordinary, canaries
}

// reconcileCanaries plans the canaries' slots, and begins or ends their canary phase. It returns how many slots they
// lack.
func (b *planBuilder) reconcileCanaries(canaries, ordinary []*slot) (missing int) {
	switch s := b.stored; {
	case s.Canary == nil || s.HookWait != nil:
		b.removeCanaries(canaries, "no update needs the canary")
	case !s.AwaitsPromotion():
		b.retirePromoted(canaries, ordinary)
	case s.Replicas() == 0:
		b.removeCanaries(canaries, "the service has no replicas")
		b.setCanaryPhase("the trial waits for replicas", cluster.Canary{}, "")
	case !s.InCanaryPhase():
		b.removeCanaries(canaries, "the canary is of an earlier trial")
		b.beginCanaries()
	default:
		return b.advanceCanaries(canaries)
	}
	return 0
}

func (b *planBuilder) removeCanaries(canaries []*slot, reason string) {
	for _, s := range canaries {
		for _, t := range s.tasks {
			b.removeTask(t, reason)
		}
	}
}

// retirePromoted removes the promoted canaries that no longer serve, and all of them if a replica finds no node: they
// may have the only room for it.
func (b *planBuilder) retirePromoted(canaries, ordinary []*slot) {
	lacksRoom := slices.ContainsFunc(ordinary, func(s *slot) bool { return isRefused(s.current) })
	b.removeCanaries(slices.DeleteFunc(slices.Clone(canaries), func(s *slot) bool {
		return !lacksRoom && b.isServing(s.current) && s.current.MatchesService(b.stored)
	}), "the canary is promoted")
}

// isRefused reports whether the task is meant to run, and no node takes it.
func isRefused(t *cluster.Task) bool {
	return t.WantsToRun() && t.Status.State == swarm.TaskStatePending && t.Status.Err != ""
}

func (b *planBuilder) beginCanaries() {
	settings := b.canarySettings()
	trial := cluster.Canary{
		StartedAt: b.env.Now,
		Tasks:     settings.Tasks,
		Share:     settings.ShareAmong(b.stored.Replicas()),
	}
	b.setCanaryPhase("the trial begins", trial, describeCanaries(trial.Tasks, "is starting", "are starting"))
}

// canarySettings returns the settings of a service that awaits promotion, which package control has validated.
func (b *planBuilder) canarySettings() *cluster.CanarySettings {
	settings, _ := cluster.CanariesOf(&b.stored.Spec)
	return cmp.Or(settings, &cluster.CanarySettings{Tasks: 1})
}

// setCanaryPhase writes the canary phase, with a status that tells the activity. Without one, the service has no
// status.
func (b *planBuilder) setCanaryPhase(reason string, trial cluster.Canary, activity string) {
	s := cluster.ShallowCopy(b.stored)
	transition.SetCanaries(s, trial, activity, b.env.Now)
	if trial != *b.stored.Canary || !reflect.DeepEqual(s.UpdateStatus, b.stored.UpdateStatus) {
		b.addGroup(reason, store.PutState(s))
	}
}

// advanceCanaries ends the canary phase if its outcome is known, and otherwise keeps the canaries running.
func (b *planBuilder) advanceCanaries(canaries []*slot) (missing int) {
	trial := b.stored.Canary
	var standing verdict.Standing
	if observer, ok := b.env.Observed.(CanaryObserver); ok {
		standing = observer.CanaryStanding(b.stored)
	}

	if len(canaries) > trial.Tasks {
		b.removeCanaries(canaries[trial.Tasks:], "there are too many canaries")
		canaries = canaries[:trial.Tasks]
	}

	if reason := b.findCanaryFailure(canaries, standing); reason != "" {
		s := cluster.ShallowCopy(b.stored)
		if transition.GoBack(b.snap, s, transition.FailedHookOrCanary, cluster.UpdateMessage{Detail: reason},
			b.env.Now) {
			b.addGroup("the canaries have failed: rolling back", store.PutBoth(s))
		}
		return 0
	}

	idle := slices.DeleteFunc(slices.Clone(canaries), func(s *slot) bool {
		return b.isServing(s.current) && s.current.MatchesService(b.stored)
	})
	missing = trial.Tasks - len(canaries)
	allRun := missing+len(idle) == 0

	after := b.canarySettings().PromoteAfter
	if allRun && after > 0 && standing.Watched >= after && standing.Why == "" {
		how := describePromotion(standing)
		b.changeState("the canaries are promoted", func(s *cluster.Service) { transition.Promote(s, how, b.env.Now) })
		return 0
	}

	for _, s := range idle {
		b.restoreCanary(s)
	}

	activity := describeCanaries(trial.Tasks, "waits for promotion", "wait for promotion")
	if !allRun {
		activity = describeCanaries(missing+len(idle), "is starting", "are starting")
	}
	if slices.ContainsFunc(idle, func(s *slot) bool { return isRefused(s.current) }) {
		activity = describeCanaries(len(idle), "waits for a node", "wait for a node")
	}

	b.setCanaryPhase("the trial's status has changed", *trial, activity)
	b.replanAt(b.env.Now.Add(canaryPollInterval))
	return missing
}

// findCanaryFailure returns why the update must be rolled back, or "".
func (b *planBuilder) findCanaryFailure(canaries []*slot, standing verdict.Standing) string {
	if standing.Failure != "" {
		return standing.Failure
	}

	for _, s := range canaries {
		if t := s.current; b.hasExited(t) && t.MatchesService(b.stored) {
			return b.describeExit(t)
		}
	}

	if standing.Stopped < cluster.MaxCanaryStop || standing.Why == "" {
		return ""
	}

	why := standing.Why
	if i := slices.IndexFunc(canaries, func(s *slot) bool { return isRefused(s.current) }); i >= 0 {
		why = canaries[i].current.Status.Err
	}
	return fmt.Sprintf("the canaries could not be judged for %s: %s", timespec.Format(cluster.MaxCanaryStop), why)
}

// hasExited reports whether a canary has failed or exited by itself, and not for the loss or reboot of its node.
func (b *planBuilder) hasExited(t *cluster.Task) bool {
	switch t.Status.State {
	case swarm.TaskStateFailed, swarm.TaskStateRejected, swarm.TaskStateComplete:
		return t.WantsToRun() && b.evictionReason(t) == "" && !t.FailedUnwatched()
	}
	return false
}

func (b *planBuilder) describeExit(t *cluster.Task) string {
	name := "canary " + t.Name()
	if t.NodeID != "" {
		name += " on " + homes.Hostname(b.snap, t.NodeID)
	}

	switch {
	case t.Status.State == swarm.TaskStateComplete:
		return name + " exited with code 0"
	case t.Status.Err == "":
		return name + " failed"
	}
	return name + " failed: " + t.Status.Err
}

// restoreCanary plans the next step towards a canary that serves. Unlike a replica it is replaced whatever the restart
// policy says, since it never is after a failure of its own.
func (b *planBuilder) restoreCanary(s *slot) {
	cur := s.current
	reason := b.evictionReason(cur)
	switch {
	case !cur.MatchesService(b.stored):
		reason = "the canary is outdated"
	case cur.Ended() || !cur.WantsToRun():
		reason = "the canary was stopped"
	case reason != "":
	case cur.DesiredState == swarm.TaskStateReady:
		b.promoteTask(s)
		return
	default:
		return
	}

	t := b.newCanary(s.slotID)
	if b.snap.MayBeRunning(cur) || b.hasStoppingTask(s) {
		b.deferStart(t)
	}
	b.replaceTask(s, t, reason)
}

// newCanary returns a task with the template in its canary phase. It does not add it to the plan.
func (b *planBuilder) newCanary(id slotID) *cluster.Task {
	t := b.newTaskOf(b.stored, id)
	t.Canary = true
	t.Labels = maps.Clone(t.Labels)
	t.Labels[cluster.LabelCanaryTask] = "true"
	return t
}

// describeCanaries returns a sentence such as "1 canary waits".
func describeCanaries(n int, ofOne, ofSeveral string) string {
	if n == 1 {
		return "1 canary " + ofOne
	}
	return fmt.Sprintf("%d canaries %s", n, ofSeveral)
}

// describePromotion says on what a promotion by time rests.
func describePromotion(standing verdict.Standing) string {
	switch {
	case standing.Judged():
		return "promoted after " + standing.Counts()
	case standing.NoEdge:
		return "promoted by health, since no edge serves it"
	case standing.Canary.Requests == 0:
		return "promoted by health, since the canaries had no requests"
	}
	return "promoted by health, since the canaries had only " + text.Count(int(standing.Canary.Requests), "request")
}

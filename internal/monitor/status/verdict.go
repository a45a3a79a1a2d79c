package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

// The alert rules that report the problems of a verdict.
const (
	RuleDown         = "service-down"
	RuleShort        = "service-short"
	RuleErrors       = "service-errors"
	RuleRestarts     = "task-restarts"
	RuleUpdateFailed = "update-failed"
	RuleJobFailed    = "job-failed"
	RuleSleepKilled  = "sleep-killed"
	RuleTunnel       = "tunnel"
)

// Signals holds what a verdict needs besides the [Evidence]. Either part may be zero.
type Signals struct {
	// Requests is what the edges have counted in the [usage.RecentWindow].
	Requests usage.RequestSums
	// LostVolumes says, by the ID of a service, which of its volumes is lost.
	LostVolumes map[string]string
}

// Assessment is the verdict on a service, and what it rests on.
type Assessment struct {
	Verdict shoalapi.Verdict
	Standing
	// Since is when the problem began, if that is known.
	Since time.Time

	isJob bool
}

// Assess returns whether a service is as it should be. now is in swarm time.
func Assess(snap Evidence, s *cluster.Service, now time.Time, signals Signals, p Patience) Assessment {
	in := intent.Of(snap, s, now)
	if lost := signals.LostVolumes[s.ID]; lost != "" && in.Reason.IsAboutSleep() {
		in.Trouble = lost // a prepared task looks sound although its node has lost the data
	}

	a := assessor{snap: snap, service: s, now: now}
	a.Standing, a.isJob = judgeStandingWith(snap, s, in, now, p), s.JobStatus != nil
	a.Verdict = shoalapi.Verdict{
		ID:      s.ID,
		Name:    s.Spec.Name,
		Stack:   s.Spec.Labels[cluster.LabelStack],
		Intent:  a.Intent,
		Health:  shoalapi.HealthOK,
		State:   a.Intent.Effects().Word,
		Running: a.Running,
		Wanted:  a.Wanted,
	}

	switch {
	case a.isJob:
		a.judgeJob()
	case a.Intent.Reason == intent.Stopped:
	case a.Intent.Reason.IsAboutSleep():
		a.judgeSleep()
		a.judgeAddresses()
	case a.isStoppedAsPlanned():
		a.Verdict.Health = shoalapi.HealthPending
	default:
		a.judgeServing(signals.Requests.Services[s.ID])
		a.judgeAddresses()
		a.judgeTunnels()
	}
	return a.Assessment
}

// LacksServer reports whether visitors find no task that serves, even if that is planned. A service that a request
// would wake does not.
func (a Assessment) LacksServer() bool {
	if a.Intent.Reason.IsAboutSleep() {
		return a.Verdict.Health == shoalapi.HealthDown
	}
	return !a.isJob && a.Wanted > 0 && (a.Running == 0 || a.IsUnreachable)
}

// IsExcused reports whether missing tasks say nothing for now, because the service is waking or briefly stopped as
// planned. An alert should neither begin nor end then.
func (a Assessment) IsExcused() bool {
	isMuted := a.Intent.Effects().Alerts == intent.AlertsSilent || a.Intent.Reason.IsAboutSleep()
	return isMuted && a.Verdict.Health == shoalapi.HealthPending
}

// assessor makes one [Assessment].
type assessor struct {
	Assessment
	snap    Evidence
	service *cluster.Service
	now     time.Time
}

func (a *assessor) setProblem(health shoalapi.Health, state, rule, problem string) {
	v := &a.Verdict
	v.Health, v.State, v.Rule, v.Problem = health, state, rule, problem
	v.Cause = cmp.Or(DescribeCause(a.snap, a.service, a.now), a.Intent.Trouble)
}

func (a *assessor) isStoppedAsPlanned() bool {
	// A volume's move stops one replica, and must not hide the crashes of another.
	effects := a.Intent.Effects()
	isCrashing := effects.Tasks == intent.TasksRun && slices.ContainsFunc(a.Slots, Slot.hasJustFailed)
	return effects.Alerts == intent.AlertsSilent && !isCrashing
}

// judgeServing judges a service whose tasks should run.
func (a *assessor) judgeServing(requests usage.ByVersion) {
	v, api := &a.Verdict, &a.service.Service
	isShort := a.Running < a.Wanted || a.IsUnreachable
	isLate := a.IsStuck || a.Intent.Trouble != "" || (a.IsUnreachable && !a.IsTooEarly)
	failed, total := a.countFailedRequests(requests)

	switch {
	case a.LacksServer() && (isLate || isPaused(api)):
		a.setShortage()
	case failed > 0:
		v.Health, v.State, v.Rule = shoalapi.HealthDown, shoalapi.StateFailing, RuleErrors
		v.Problem = DescribeErrorShare(failed, total)
		v.Cause = fmt.Sprintf("%d of %d in the last minute", failed, total)
	case isShort && isLate:
		a.setShortage()
	case a.Restarts.Count > 0:
		a.setRestarting()
	case isPaused(api) && !HasHealedRestart(a.snap, a.service, a.now):
		a.setPaused()
	case isShort:
		v.Health, v.State = shoalapi.HealthPending, a.describeChange()
	case a.service.InCanaryPhase(), IsUpdating(api):
		v.State = a.describeChange()
	case WasRolledBack(a.service, a.now):
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateRolledBack, RuleUpdateFailed, RolledBack)
	case a.Running == 0 && slices.ContainsFunc(a.Slots, Slot.HasExitedCleanly):
		v.State = shoalapi.StateDone
	case a.Running == 0: // a global service that no node suits
		v.State = intent.Stopped.Effects().Word
	case a.Intent.Reason != intent.InMaintenance: // a hook or a new task may be on its way, beside the tasks that serve
		v.State = intent.Serving.Effects().Word
	}
}

// judgeAddresses finds fault with a sound service that publishes a port on an address that no node has.
func (a *assessor) judgeAddresses() {
	s := a.service
	isSound := a.Verdict.Health == shoalapi.HealthOK && (a.Running > 0 || a.Intent.Reason == intent.Asleep)
	if !isSound || len(s.Endpoint.Ports) == 0 || a.snap.Swarm().IsDrill() { // production keeps its addresses in a drill
		return
	}

	switch missing := a.snap.DescribeMissingAddress(s); {
	case missing == "":
	case s.WantsEdge(), a.snap.HasUsablePort(s):
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateDegraded, RuleShort, missing)
	default:
		a.IsUnreachable = true
		a.setProblem(shoalapi.HealthDown, shoalapi.StateDown, RuleDown, missing)
	}
}

// describeChange returns the word for a service on its way.
func (a *assessor) describeChange() string {
	switch {
	case a.service.InCanaryPhase():
		return shoalapi.StateCanary
	case a.Intent.Reason == intent.WaitingForHooks && a.Running == 0:
		return a.Intent.Effects().Word
	case IsUpdating(&a.service.Service):
		return shoalapi.StateUpdating
	}
	return intent.Replacing.Effects().Word
}

func (a *assessor) setShortage() {
	if a.Running > 0 && !a.IsUnreachable {
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateDegraded, RuleShort, a.DescribeShortage())
	} else {
		a.setProblem(shoalapi.HealthDown, shoalapi.StateDown, RuleDown, a.DescribeShortage())
	}

	a.Since = a.StuckSince
	if a.Intent.Reason == intent.Rebooting && a.Intent.Trouble == "" {
		a.Verdict.State = a.Intent.Effects().Word
	}
}

func (a *assessor) setRestarting() {
	a.setProblem(shoalapi.HealthDegraded, shoalapi.StateRestarting, RuleRestarts, KeepsRestarting)
	a.Verdict.Cause = cmp.Or(a.Verdict.Cause, DescribeTask(a.snap, a.Restarts.Last))
	a.Since = a.Restarts.Last.EndedAt
}

func (a *assessor) setPaused() {
	a.setProblem(shoalapi.HealthDegraded, shoalapi.StateUpdatePaused, RuleUpdateFailed,
		DescribePause(&a.service.Service))
	a.Verdict.Cause = cmp.Or(a.Verdict.Cause, a.service.UpdateStatus.Message)
}

// judgeSleep judges a service that is falling asleep, asleep or waking.
func (a *assessor) judgeSleep() {
	v, in := &a.Verdict, a.Intent
	isShort := a.Running < a.Wanted
	hasCompleted := len(a.Slots) > 0 && !slices.ContainsFunc(a.Slots, func(slot Slot) bool {
		return slot[0].Status.State != swarm.TaskStateComplete
	})

	switch {
	case hasCompleted && !isShort:
		v.State = shoalapi.StateDone
	case isShort && (in.Trouble != "" || (a.IsStuck && in.Reason == intent.Asleep)):
		a.setShortage()
		v.Problem, v.Cause = CannotWake, cmp.Or(in.Trouble, v.Cause)
		if a.Running > 0 || (a.blocked > 0 && a.blocked < a.Wanted) {
			v.Health, v.State, v.Rule = shoalapi.HealthDegraded, shoalapi.StateDegraded, RuleShort
			v.Problem = "cannot wake all of its tasks"
		}
	case isShort && a.IsStuck:
		a.setShortage()
	case in.Reason == intent.Waking, isShort:
		v.Health = shoalapi.HealthPending
	case in.Reason == intent.Asleep:
		if kill := FindKill(a.service, a.Slots); kill != nil {
			v.Health, v.Rule, a.Since = shoalapi.HealthDegraded, RuleSleepKilled, kill.EndedAt
			v.Problem, v.Cause = "was killed as it fell asleep, and may have lost data", kill.Finding.Message
		}
	}
}

func (a *assessor) judgeJob() {
	v, s := &a.Verdict, a.service
	done, failed, active, total := cluster.JobProgress(s, a.snap.TasksByService(s.ID))
	schedule, _ := cluster.ScheduleOf(&s.Spec) // validated with the spec

	switch {
	case HasUpdateState(&s.Service, swarm.UpdateStatePaused): // its hook has failed
		a.setPaused()
	case s.RunWaits():
		v.State = shoalapi.StateUpdating
	case active > 0 && a.Restarts.Count > 0:
		a.setRestarting()
	case active > 0 && a.IsStuck && CountTasks(a.snap, s).RunningTasks == 0:
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateStuck, RuleShort, "has a run that makes no progress")
		a.Since = a.StuckSince
	case active > 0:
		v.State = shoalapi.StateRunning
	case failed > 0:
		a.setProblem(shoalapi.HealthDegraded, shoalapi.StateFailed, RuleJobFailed, "has failed in its last run")
		a.Since = a.StuckSince
	case schedule != nil && schedule.Suspended:
		v.State = shoalapi.StateSuspended
	case schedule != nil:
		v.State = shoalapi.StateScheduled
	case done < total:
		v.State = shoalapi.StateRunning
	default:
		v.State = shoalapi.StateDone
	}
}

// The words for problems that verdicts and alerts share. They continue the name of a service.
const (
	CannotWake      = "cannot wake"
	KeepsRestarting = "keeps restarting"
	RolledBack      = "was rolled back after a failed update"
)

// DescribePause returns the problem of a service whose update or rollback is paused.
func DescribePause(s *swarm.Service) string {
	if HasUpdateState(s, swarm.UpdateStateRollbackPaused) {
		return "has a paused rollback"
	}
	return "has a paused update"
}

func isPaused(s *swarm.Service) bool {
	return HasUpdateState(s, swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused)
}

// WasRolledBack reports whether Shoal has taken a failed update of the service back, within the [RollbackMemory].
func WasRolledBack(s *cluster.Service, now time.Time) bool {
	isRollback := HasUpdateState(&s.Service, swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted)
	isAutomatic := s.PreviousSpec == nil // a user's rollback swaps the specs
	return isRollback && isAutomatic && now.Sub(s.UpdatedAt) < RollbackMemory
}

// Summarize returns the verdict on a stack, which is that of the service that says most about it. It is zero without
// verdicts.
func Summarize(verdicts []shoalapi.Verdict) shoalapi.Verdict {
	if len(verdicts) == 0 {
		return shoalapi.Verdict{}
	}

	summary := slices.MinFunc(verdicts, WorstFirst)
	runsTasks := func(v shoalapi.Verdict) bool { return v.Running > 0 && !v.Intent.Reason.IsAboutSleep() }
	if summary.State == intent.Asleep.Effects().Word && slices.ContainsFunc(verdicts, runsTasks) {
		summary.State = "partly " + summary.State
	}
	return summary
}

var (
	healthOrder = []shoalapi.Health{shoalapi.HealthDown, shoalapi.HealthDegraded, shoalapi.HealthPending}
	// plainStates say little about a stack, and the last says least. A stack with a finished migration is up.
	plainStates = []string{
		intent.Serving.Effects().Word, shoalapi.StateRunning, intent.Stopped.Effects().Word,
		shoalapi.StateScheduled, shoalapi.StateSuspended, shoalapi.StateDone,
	}
)

// WorstFirst orders verdicts by how much they need a person.
func WorstFirst(a, b shoalapi.Verdict) int {
	rankHealth := func(v shoalapi.Verdict) int {
		if i := slices.Index(healthOrder, v.Health); i >= 0 {
			return i
		}
		return len(healthOrder)
	}
	return cmp.Or(
		cmp.Compare(rankHealth(a), rankHealth(b)),
		cmp.Compare(slices.Index(plainStates, a.State), slices.Index(plainStates, b.State)),
		cmp.Compare(a.State, b.State),
		cmp.Compare(a.Name, b.Name),
	)
}

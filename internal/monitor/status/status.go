// Package status answers two questions about a service. Its callers differ only in their [Patience].
//
// Is the service as it should be? [Assess] answers that from its intent, its tasks of whichever spec, its volumes and
// the edge's counts of requests. The commands, the console, the alerts and Prometheus all show that one verdict.
//
// Has its current spec come up, or failed? A deploy waits for that. It makes a [Service] from records ([FromRecords])
// or from the API's answers ([FromAPI]), and passes it to [Judge] or, with the others of its stack, to [JudgeAll].
//
// For both, [Diagnose] says why a service does not serve. Nothing is remembered between calls: how long a task has run
// and how often a slot has failed are read from the tasks' times.
package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/order"
)

// State is what a service has come to.
type State string

// The states of a service.
const (
	// Up means that each slot has a task that has stayed up for the monitor period, has passed a health check, or has
	// completed and is not to restart. A job is up once it has completed, and a scheduled job whatever its runs do.
	Up State = "up"
	// Starting means that tasks are missing, or too young to count.
	Starting State = "starting"
	// Updating means that an update, a rollback, a hold or a trial of canaries is under way.
	Updating State = "updating"
	// Failed means that waiting longer is of no use.
	Failed State = "failed"
)

// DeployExits is the number of exits in one slot after which a deploy has failed.
const DeployExits = 5

// Patience says when a caller gives up on tasks that keep exiting. A paused or undone update is a failure regardless.
type Patience struct {
	// Since is the time up to which exits do not count, such as the start of a release.
	Since time.Time
	// Exits is the number of exits in one slot that fail the service. With 0, none do.
	Exits int
	// CountsRejections counts a task that its node could not start as an exit.
	CountsRejections bool
	// Start is how long a task may take to start before its slot is stuck. It must leave time to pull an image.
	Start time.Duration
}

// Verdict is the judgement of a service's current spec.
type Verdict struct {
	State State
	// Reason says why the service is not up, without its name.
	Reason string
	// Young counts the running tasks that have yet to stay up for the monitor period.
	Young int
	// ChangesAt is when the verdict may change although no record does, or zero.
	ChangesAt time.Time

	upAt time.Time // when the last of its tasks began to count
}

// Judge returns the verdict on a service.
func Judge(s Service, now time.Time, p Patience) Verdict {
	switch api := &s.Service; {
	case cluster.Scheduled(&s.Spec) && hasFailedRun(api):
		return Verdict{State: Up}
	case UpdateFailed(api):
		return Verdict{State: Failed, Reason: DescribeFailedUpdate(api)}
	case IsUpdating(api): // an update has its own policy for failures
		return Verdict{State: Updating, Reason: s.UpdateStatus.Message}
	case cluster.Scheduled(&s.Spec):
		return Verdict{State: Up}
	case s.ServiceStatus == nil:
		return Verdict{State: Starting, Reason: "its tasks were not counted"}
	case cluster.IsJob(&api.Spec):
		return s.judgeJob()
	}

	if t := s.findStoppedServer(); t != nil && s.Wanted() > 0 {
		return Verdict{State: Failed, Reason: DescribeExit(&s.Service, t.Task)}
	}

	if s.hasStuckListener(now) {
		reason := fmt.Sprint("it listens, but has read no request within ", s.settleTimeout())
		return Verdict{State: Failed, Reason: reason}
	}

	v := s.judgeSlots(now)
	if v.State == Up {
		return v
	}
	if t := s.findTimedOutTask(p); t != nil {
		return Verdict{State: Failed, Reason: DescribeExit(&s.Service, t.Task), Young: v.Young}
	}
	if exit := s.findCrashLoop(p); exit != "" {
		return Verdict{State: Failed, Reason: "its tasks keep exiting: " + exit, Young: v.Young}
	}
	return v
}

// JudgeAll returns the verdicts on services that start together, in their order. Exits count only from the time when no
// other service was still starting, since many programs exit until their database is there.
func JudgeAll(services []Service, now time.Time, p Patience) []Verdict {
	verdicts := make([]Verdict, len(services))
	for i, s := range services {
		verdicts[i] = Judge(s, now, Patience{})
		switch v := verdicts[i]; {
		case v.State == Up:
			p.Since = order.Latest(p.Since, v.upAt)
		case !s.hasExits() && !s.isGated():
			p.Exits = 0
		}
	}

	for i, s := range services {
		if verdicts[i].State == Starting && p.Exits > 0 {
			verdicts[i] = Judge(s, now, p)
		}
	}
	return verdicts
}

func (s Service) judgeJob() Verdict {
	counts, mode := s.ServiceStatus, s.Spec.Mode
	unfinished := mode.GlobalJob != nil && counts.DesiredTasks > 0
	done := counts.RunningTasks == 0 && counts.CompletedTasks > 0 && !unfinished
	if mode.ReplicatedJob != nil && mode.ReplicatedJob.TotalCompletions != nil {
		done = counts.CompletedTasks >= *mode.ReplicatedJob.TotalCompletions
	}
	if !done {
		return Verdict{State: Starting, Reason: "the job has not completed"}
	}

	v := Verdict{State: Up}
	for _, t := range s.Tasks {
		v.upAt = order.Latest(v.upAt, t.EndedAt)
	}
	return v
}

// judgeSlots returns Up if all slots are filled, and otherwise Starting.
func (s Service) judgeSlots(now time.Time) Verdict {
	counts, isGlobal := s.ServiceStatus, s.Spec.Mode.Global != nil
	if isGlobal && s.Wanted() == 0 {
		if due := order.Latest(s.CreatedAt, s.UpdatedAt).Add(DefaultMonitorPeriod); now.Before(due) {
			return Verdict{State: Starting, Reason: "its tasks may not have been created yet", ChangesAt: due}
		}
		return Verdict{State: Up}
	}

	// A task with a health check is running only after the check has passed, so it needs no monitor period. It does
	// need one if earlier tasks passed the check and then exited.
	monitor := MonitorPeriod(&s.Service)
	if cluster.HasHealthCheck(&s.Spec) && !s.hasExits() && !passesAheadOfSchedule(&s.Service) {
		monitor = 0
	}

	v := Verdict{State: Up}
	filled, hasEnded, steady := map[slotID]bool{}, map[slotID]bool{}, uint64(0)
	for _, t := range s.Tasks {
		wanted, steadyAt := t.DesiredState == swarm.TaskStateRunning, t.RunningAt.Add(monitor)
		if t.Startup.IsSettling {
			steadyAt = order.Latest(steadyAt, t.RunningAt.Add(s.settleTimeout()))
		}

		switch {
		case t.Status.State == swarm.TaskStateComplete && !RestartsAlways(&s.Service):
			if wanted || !isGlobal { // DesiredTasks of a global service counts only the wanted
				filled[slotOf(t)] = true
				v.upAt = order.Latest(v.upAt, t.EndedAt)
			}
		case t.Status.State == swarm.TaskStateComplete && isPeriodic(&t.Spec) && !hasEnded[slotOf(t)]:
			// A periodic task is waiting for its next run.
			filled[slotOf(t)] = true
		case t.Status.State != swarm.TaskStateRunning, !wanted:
		case monitor == 0, !now.Before(steadyAt):
			filled[slotOf(t)] = true
			steady++
			v.upAt = order.Latest(v.upAt, steadyAt)
		default:
			v.Young++
			v.ChangesAt = order.Latest(v.ChangesAt, steadyAt)
		}
		if t.Ended() {
			hasEnded[slotOf(t)] = true
		}
	}

	// RunningTasks leaves out the tasks of nodes that are down, and has those of an earlier spec.
	settled := v.Young == 0 && counts.RunningTasks == steady && steady <= counts.DesiredTasks
	if !settled || uint64(len(filled)) < s.Wanted() {
		v.State, v.Reason = Starting, s.describeShortage()
	}
	return v
}

// settleTimeout returns how long a task may be [cluster.Startup.IsSettling]. Its node reports that for longer than
// [cluster.MaxSettleTime] only while requests wait unread.
func (s Service) settleTimeout() time.Duration {
	return max(cluster.ReadyTimeout(s.Spec.Labels), 2*cluster.MaxSettleTime)
}

// hasStuckListener reports whether a running task has left its first requests unread for too long.
func (s Service) hasStuckListener(now time.Time) bool {
	return slices.ContainsFunc(s.Tasks, func(t *cluster.Task) bool {
		isRunning := t.Status.State == swarm.TaskStateRunning && t.WantsToRun()
		return isRunning && LeavesRequestsUnread(t, now) && !now.Before(t.RunningAt.Add(s.settleTimeout()))
	})
}

// describeShortage counts the running tasks, and adds the newest error.
func (s Service) describeShortage() string {
	reason := fmt.Sprintf("%d of %d tasks run", s.ServiceStatus.RunningTasks, s.Wanted())
	i := slices.IndexFunc(s.Tasks, func(t *cluster.Task) bool { return t.Status.Err != "" })
	if i < 0 || s.ServiceStatus.RunningTasks >= s.Wanted() {
		return reason
	}
	return reason + ": " + s.Tasks[i].Status.Err
}

// DescribeFailedUpdate returns why the service's last update was paused or goes back. That also covers a task that has
// failed for good, which the daemon reports as a paused update.
func DescribeFailedUpdate(s *swarm.Service) string {
	switch u := s.UpdateStatus; {
	case cluster.WantsCanaries(&s.Spec) &&
		HasUpdateState(s, swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackCompleted):
		return "its update has failed\nrolled back: " + cmp.Or(cluster.ParseUpdateMessage(u).Detail, u.Message)
	case u.State == swarm.UpdateStateRollbackStarted:
		return u.Message
	default:
		return fmt.Sprintf("%s: %s", u.State, u.Message)
	}
}

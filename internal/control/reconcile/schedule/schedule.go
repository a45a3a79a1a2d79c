// Package schedule is the planner that runs jobs on their cron schedules.
//
// It starts or skips runs and records their results in the service's Schedule. To start a run it advances JobStatus,
// as package control does for a manual run; package service then creates the tasks.
//
// Of the runs missed while there was no leader, the latest is started if it is still within the schedule's deadline.
// All state is in the service record, so a new leader never starts a run twice.
package schedule

import (
	"fmt"
	"reflect"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/lib/order"
)

const (
	// lateThreshold is the delay above which a run is recorded as late.
	lateThreshold = 30 * time.Second
	// emptyRunTimeout is how long a run may have no tasks before it counts as complete.
	emptyRunTimeout = 10 * time.Second
	// defaultHistory is the default number of runs to keep. It matches the task history in package reap.
	defaultHistory = 5
	// minHistory leaves room for the active run and one skipped run after it.
	minHistory = 2
	// maxHistory bounds the size of the record.
	maxHistory = 50
)

// Planner starts scheduled runs. Its keys are service IDs.
type Planner struct{}

var _ reconcile.Planner = Planner{}

// Name implements [reconcile.Planner].
func (Planner) Name() string { return "schedule" }

// Keys returns a service that has or had a schedule when it, or the state of one of its tasks, changes.
func (Planner) Keys(snap *store.Snapshot, e store.Event) []reconcile.Key {
	switch e.Kind {
	case cluster.KindService:
		if s, _ := e.New.(*cluster.Service); s != nil && usesSchedule(s) {
			return []reconcile.Key{reconcile.Key(s.ID)}
		}
	case cluster.KindTask:
		old, _ := e.Old.(*cluster.Task)
		t, _ := e.New.(*cluster.Task)
		if t == nil || t.JobIteration == nil {
			return nil
		}
		if old != nil && old.Status.State == t.Status.State && old.WantsToRun() == t.WantsToRun() {
			return nil
		}
		if s, ok := store.Get[*cluster.Service](snap, t.ServiceID); ok && usesSchedule(s) {
			return []reconcile.Key{reconcile.Key(s.ID)}
		}
	}

	return nil
}

func usesSchedule(s *cluster.Service) bool { return s.Schedule != nil || cluster.Scheduled(&s.Spec) }

// AllKeys returns every service that has or had a schedule.
func (Planner) AllKeys(snap *store.Snapshot) []reconcile.Key {
	var keys []reconcile.Key
	for s := range store.List[*cluster.Service](snap) {
		if usesSchedule(s) {
			keys = append(keys, reconcile.Key(s.ID))
		}
	}
	return keys
}

// Plan updates a job's run history and starts a run if one is due.
func (Planner) Plan(snap *store.Snapshot, key reconcile.Key, env reconcile.Env) reconcile.Plan {
	old, ok := store.Get[*cluster.Service](snap, string(key))
	if !ok || !usesSchedule(old) {
		return reconcile.Plan{}
	}

	b := &planBuilder{snap: snap, now: env.Now, svc: old.Clone().(*cluster.Service)}
	sched, err := cluster.ScheduleOf(&old.Spec)
	switch {
	case err != nil: // not reached: package control rejects invalid schedules
		return reconcile.Plan{}
	case sched == nil || old.JobStatus == nil:
		b.svc.Schedule = nil
		b.reason = "it has no schedule any more"
	default:
		b.applySchedule(sched)
	}

	if reflect.DeepEqual(old.Schedule, b.svc.Schedule) && reflect.DeepEqual(old.JobStatus, b.svc.JobStatus) {
		return b.out
	}

	b.out.Groups = []store.Group{{Why: b.reason, Changes: []store.Change{store.PutState(b.svc)}}}
	return b.out
}

// planBuilder accumulates the plan for one service.
type planBuilder struct {
	snap   *store.Snapshot
	now    time.Time
	svc    *cluster.Service        // a copy, modified in place
	status *cluster.ScheduleStatus // svc.Schedule
	reason string
	out    reconcile.Plan
}

func (b *planBuilder) applySchedule(s *cluster.Schedule) {
	if b.svc.Schedule == nil {
		b.svc.Schedule = &cluster.ScheduleStatus{}
	}

	b.status = b.svc.Schedule
	if b.status.Schedule != s.String() {
		b.status.Schedule = s.String()
		b.reason = "the schedule changed"
		b.advanceTo(s, b.now)
	}

	b.recordManualRun()
	b.recordResult()
	if !b.status.Next.IsZero() && !b.now.Before(b.status.Next) {
		b.startDueRun(s)
	}

	if n := len(b.status.Runs) - historyLimit(b.snap.Swarm()); n > 0 {
		b.status.Runs = b.status.Runs[n:]
	}

	b.out.ReplanAt = order.Earliest(b.out.ReplanAt, b.status.Next)
}

// advanceTo marks all scheduled times through at as handled, and computes the next.
func (b *planBuilder) advanceTo(s *cluster.Schedule, at time.Time) {
	at = at.UTC()
	b.status.Since, b.status.Next = at, time.Time{}
	if !s.Suspended {
		b.status.Next = s.Next(at, at)
	}
}

// recordManualRun adds a run that a user started to the history.
func (b *planBuilder) recordManualRun() {
	job := b.svc.JobStatus
	if last := b.status.LastRun(); job.LastExecution.IsZero() || last != nil && last.Run >= job.JobIteration.Index {
		return
	}

	b.markReplaced()
	b.appendRun(cluster.JobRun{
		Run:       job.JobIteration.Index,
		StartedAt: job.LastExecution,
		Result:    cluster.RunRunning,
		Reason:    "by hand",
	})
	b.reason = "it was run by hand"
}

// markReplaced records that the active run, if any, is being replaced by a new one.
func (b *planBuilder) markReplaced() {
	if last := b.status.LastRun(); last != nil && last.Result == cluster.RunRunning {
		last.Result = cluster.RunReplaced
		last.EndedAt = b.now
		last.Reason = "another run began"
	}
}

func (b *planBuilder) appendRun(r cluster.JobRun) { b.status.Runs = append(b.status.Runs, r) }

// recordResult records the result of the active run if it has finished.
func (b *planBuilder) recordResult() {
	last := b.status.LastRun()
	if last == nil || last.Result != cluster.RunRunning || b.svc.RunWaits() {
		return
	}

	done, failed, active, total := cluster.JobProgress(b.svc, b.snap.TasksByService(b.svc.ID))
	switch {
	case active > 0 || done+failed < total:
		return
	case total == 0 && b.now.Before(last.StartedAt.Add(emptyRunTimeout)):
		b.out.ReplanAt = last.StartedAt.Add(emptyRunTimeout)
		return
	}

	last.EndedAt, last.Result = b.now, cluster.RunComplete
	switch {
	case failed > 0:
		last.Result, last.Reason = cluster.RunFailed, fmt.Sprintf("%d of %d tasks failed for good", failed, total)
	case total == 0:
		last.Reason = "nothing was to be done"
	}

	b.reason = fmt.Sprintf("run %d has ended", last.Run)
}

// startDueRun starts a run for the latest time that is due, unless the deadline or the concurrency policy forbids it.
func (b *planBuilder) startDueRun(s *cluster.Schedule) {
	since, next := b.status.Since, b.status.Next
	oldest := b.now.Add(-s.Deadline)
	oldest = order.Latest(oldest, since)

	at, ok := s.Latest(since, oldest, b.now)
	if !ok { // all are past the deadline
		at, _ = s.Latest(since, since, b.now)
		b.recordSkip(at, fmt.Sprintf("it would have begun %s late, more than the deadline of %s",
			b.now.Sub(at).Round(time.Second), s.Deadline))
		b.advanceTo(s, at)
		return
	}

	b.advanceTo(s, at)
	last := b.status.LastRun()
	if last != nil && last.Result == cluster.RunRunning && !s.Replace {
		b.recordSkip(at, fmt.Sprintf("run %d is still active", last.Run))
		return
	}

	b.markReplaced()
	job := b.svc.JobStatus
	job.JobIteration.Index++
	job.LastExecution = b.now
	r := cluster.JobRun{
		Run:       job.JobIteration.Index,
		Scheduled: at,
		StartedAt: b.now,
		Result:    cluster.RunRunning,
	}
	if delay := b.now.Sub(at); delay > lateThreshold {
		r.Reason = fmt.Sprintf("%s late", delay.Round(time.Second))
		if next.Before(at) {
			r.Reason += ", and for earlier times as well"
		}
	}

	b.appendRun(r)
	b.reason = fmt.Sprintf("run %d is due", r.Run)
}

// recordSkip records a skipped run. Of consecutive skips, only the last is kept.
func (b *planBuilder) recordSkip(at time.Time, reason string) {
	b.reason = "a run is skipped: " + reason
	r := cluster.JobRun{Scheduled: at, Result: cluster.RunSkipped, Reason: reason}
	if n := len(b.status.Runs); n > 0 && b.status.Runs[n-1].Result == cluster.RunSkipped {
		b.status.Runs[n-1] = r
		return
	}

	b.appendRun(r)
}

// historyLimit returns how many runs to keep.
func historyLimit(s *cluster.Swarm) int {
	n := int64(defaultHistory)
	if s != nil && s.Spec.Orchestration.TaskHistoryRetentionLimit != nil {
		n = *s.Spec.Orchestration.TaskHistoryRetentionLimit
		if n < 0 { // unlimited
			n = maxHistory
		}
	}
	return int(min(max(n, minHistory), maxHistory))
}

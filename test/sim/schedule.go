package sim

import (
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
)

// maybeSchedule puts half of the jobs on a schedule, so that they first run when due. It returns the flags for the
// trace.
func (w *world) maybeSchedule(s *cluster.Service) string {
	if w.rng.IntN(2) == 0 {
		return ""
	}

	s.JobStatus = &swarm.JobStatus{}
	labels := map[string]string{cluster.LabelSchedule: fmt.Sprintf("@every %ds", 5+w.rng.IntN(30))}
	if w.rng.IntN(2) == 0 {
		labels[cluster.LabelConcurrency] = cluster.ConcurrencyReplace
	}

	if w.rng.IntN(3) == 0 {
		labels[cluster.LabelDeadline] = "2s"
	}

	if !w.faults { // a swarm with active schedules never settles
		labels[cluster.LabelSuspend] = "true"
	}

	s.Spec.Labels = labels
	return fmt.Sprintf(" --label %v", labels)
}

// suspendSchedules suspends all schedules, in previous specs too, so that no rollback resumes one.
func (w *world) suspendSchedules() {
	for s := range store.List[*cluster.Service](w.snapshot()) {
		if !cluster.Scheduled(&s.Spec) {
			continue
		}

		w.update("service update --schedule-suspend "+s.ID, func(tx *store.Tx) error {
			c := s.Clone().(*cluster.Service)
			for _, spec := range []*swarm.ServiceSpec{&c.Spec, c.PreviousSpec} {
				if spec != nil && cluster.Scheduled(spec) {
					spec.Labels[cluster.LabelSuspend] = "true"
				}
			}

			tx.Write(store.PutBoth(c))
			return nil
		})
	}
}

// changeSchedule suspends, resumes or replaces a job's schedule.
func (w *world) changeSchedule(id string) {
	if !w.faults {
		return
	}

	schedule := fmt.Sprintf("@every %ds", 5+w.rng.IntN(30))
	reschedule := w.rng.IntN(3) == 0
	w.update("service update --schedule-… "+id, func(tx *store.Tx) error {
		s, ok := store.Get[*cluster.Service](tx.Snapshot, id)
		if !ok || !cluster.Scheduled(&s.Spec) {
			return fmt.Errorf("no such schedule")
		}

		c := s.Clone().(*cluster.Service)
		if _, suspended := c.Spec.Labels[cluster.LabelSuspend]; suspended {
			delete(c.Spec.Labels, cluster.LabelSuspend)
		} else if reschedule {
			c.Spec.Labels[cluster.LabelSchedule] = schedule
		} else {
			c.Spec.Labels[cluster.LabelSuspend] = "true"
		}

		w.writePlainUpdate(tx, c, s, transition.Forward)
		return nil
	})
}

// isBetweenRuns reports whether a scheduled job is idle until its next run.
func isBetweenRuns(s *cluster.Service) bool {
	if s.JobStatus == nil || s.JobStatus.LastExecution.IsZero() {
		return s.JobStatus != nil
	}

	last := s.Schedule.LastRun()
	return last != nil && last.Run == s.JobStatus.JobIteration.Index && last.Result != cluster.RunRunning
}

// checkSchedule checks a change to a scheduled job's runs.
func (ck *checker) checkSchedule(before *store.Snapshot, old, s *cluster.Service) {
	w := ck.world
	if s.Schedule == nil {
		return
	}

	working := 0
	for i, r := range s.Schedule.Runs {
		if r.Result == cluster.RunRunning {
			working++
		}

		for _, o := range s.Schedule.Runs[:i] {
			if r.Run != 0 && r.Run == o.Run || !r.Scheduled.IsZero() && !r.Scheduled.After(o.Scheduled) {
				w.failf("service %s has duplicate runs: %+v and %+v", s.ID, o, r)
			}
		}
	}

	if working > 1 {
		w.failf("service %s has %d active runs: %+v", s.ID, working, s.Schedule.Runs)
	}

	if s.Schedule.Next.Before(s.Schedule.Since) && !s.Schedule.Next.IsZero() {
		w.failf("service %s runs next at %s, before %s", s.ID, s.Schedule.Next, s.Schedule.Since)
	}

	last := s.Schedule.LastRun()
	var prev *cluster.JobRun
	if old != nil {
		prev = old.Schedule.LastRun()
	}

	if n := len(s.Schedule.Runs); n > 0 && s.Schedule.Runs[n-1].Result == cluster.RunSkipped {
		w.stats.Skipped++
	}

	if last == nil || last.Scheduled.IsZero() || prev != nil && prev.Run == last.Run {
		return
	}

	w.tracef("  ~ service %s: run %d of %s", s.ID, last.Run, last.Scheduled)
	w.stats.Scheduled++
	if last.StartedAt.Before(last.Scheduled) || s.JobStatus.JobIteration.Index != last.Run {
		w.failf("service %s is at %+v after run %+v", s.ID, s.JobStatus, last)
	}

	replaces := s.Spec.Labels[cluster.LabelConcurrency] == cluster.ConcurrencyReplace
	if replaces || ck.changedSinceRound(old) || old.Schedule.LastRun() == nil {
		return
	}

	for t := range before.TasksByService(s.ID) { // with "forbid", the previous run must have no live tasks
		ofPrevRun := prev != nil && t.JobIteration != nil && t.JobIteration.Index == prev.Run
		if ofPrevRun && t.WantsToRun() && !t.Ended() && !ck.changedSinceRound(t) {
			w.failf("run %d of service %s began while task %s of run %d was active", last.Run, s.ID, t.ID, prev.Run)
		}
	}
}

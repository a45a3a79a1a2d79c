package status

import (
	"cmp"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// RecentTime is how long the console and the alert rules hold a failure against a slot.
	RecentTime = 10 * time.Minute
	// blindTime is how long a slot must go on restarting if the task history is too short to count its exits.
	blindTime = time.Minute
)

// Failures describes how a slot's present version has failed.
type Failures struct {
	Count int
	// AtLeast means that the task history is too short to show all.
	AtLeast bool
	// Last is nil if Count is 0.
	Last *cluster.Task
}

// countSince counts the failures among the tasks of one slot, of which the newest is the first.
func countSince(tasks []*cluster.Task, since time.Time, hasFailed func(*cluster.Task) bool) (f Failures) {
	for i, t := range tasks {
		if hasFailed(t) && t.EndedAt.After(since) {
			f.Count++
			f.Last = cmp.Or(f.Last, t)
		}
		if t.Attempt == 0 { // the first of its version
			break
		}

		// The oldest task that is listed was itself a restart, so one more had ended when it was created.
		if i == len(tasks)-1 && hasFailed(t) && f.Count > 0 && t.CreatedAt.After(since) {
			f.Count++
			f.AtLeast = t.Attempt > 1
		}
	}

	return f
}

// NewestFirst orders tasks by their creation.
func NewestFirst(a, b *cluster.Task) int {
	return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(b.Attempt, a.Attempt))
}

// HasFailed reports whether a task has failed, or was rejected by its node.
func HasFailed(t *cluster.Task) bool {
	return t.Status.State == swarm.TaskStateFailed || t.Status.State == swarm.TaskStateRejected
}

// FindMissing returns the tasks that were created from a time on and have failed, and those that have yet to run.
func (s Service) FindMissing(since time.Time) (failed, waiting []*cluster.Task) {
	for _, t := range s.Tasks {
		switch {
		case HasFailed(t) && !t.CreatedAt.Before(since):
			failed = append(failed, t)
		case t.WantsToRun() && !t.Ended() && t.Status.State != swarm.TaskStateRunning:
			waiting = append(waiting, t)
		}
	}
	return failed, waiting
}

// findStoppedServer returns a task that has exited with 0 and is not restarted, although the service
// [cluster.MustKeepRunning]. It returns nil if there is none.
func (s Service) findStoppedServer() *cluster.Task {
	if RestartsAlways(&s.Service) || !cluster.MustKeepRunning(&s.Spec) {
		return nil
	}

	hasNewer := map[slotID]bool{}
	for _, t := range s.Tasks {
		isScaledAway := t.DesiredState == swarm.TaskStateRemove
		if t.Status.State == swarm.TaskStateComplete && !hasNewer[slotOf(t)] && !isScaledAway {
			return t
		}
		hasNewer[slotOf(t)] = true
	}
	return nil
}

// findTimedOutTask returns a task that its node has ended at the ready timeout, or nil. One is enough for a failure:
// counting them like quick exits would multiply that timeout.
func (s Service) findTimedOutTask(p Patience) *cluster.Task {
	if p.Exits == 0 || !cluster.IsComposeMode(s.Spec.Labels) {
		return nil
	}

	timeout := cluster.ReadyTimeout(s.Spec.Labels)
	hasRunSince := map[slotID]bool{}
	for _, t := range s.Tasks {
		if !t.RunningAt.IsZero() {
			hasRunSince[slotOf(t)] = true
		}

		// A task that has crashed by itself, perhaps after a long wait for its node, has no finding.
		wasNeverReady := t.Status.State == swarm.TaskStateFailed && t.Finding != nil && !hasRunSince[slotOf(t)]
		if wasNeverReady && t.EndedAt.After(p.Since) && t.EndedAt.Sub(t.CreatedAt) >= timeout {
			return t
		}
	}
	return nil
}

// findCrashLoop describes the last exit of a slot that has used up the patience, or returns "".
func (s Service) findCrashLoop(p Patience) string {
	if p.Exits == 0 {
		return ""
	}

	isExit := func(t *cluster.Task) bool { return HasExited(&s.Service, t.Task) || p.CountsRejections && HasFailed(t) }
	slots := map[slotID][]*cluster.Task{}
	for _, t := range s.Tasks {
		slots[slotOf(t)] = append(slots[slotOf(t)], t)
	}

	for _, newest := range s.Tasks {
		tasks := slots[slotOf(newest)]
		if tasks[0] != newest {
			continue
		}

		f := countSince(tasks, p.Since, isExit)
		hasOutrunHistory := newest.Attempt >= uint64(p.Exits) && tasks[len(tasks)-1].CreatedAt.Sub(p.Since) >= blindTime
		switch {
		case f.Count >= p.Exits, f.AtLeast && hasOutrunHistory:
			return DescribeExit(&s.Service, f.Last.Task)
		case len(tasks) == 1 && hasOutrunHistory:
			return "the swarm keeps no task history that says why"
		}
	}
	return ""
}

package alertrules

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

const (
	maxRestarts   = 5
	restartWindow = 10 * time.Minute
)

// Failures describes how a slot's present version has failed in the last 10 minutes.
type Failures struct {
	Count int
	// AtLeast means that the task history is too short to show all.
	AtLeast bool
	// Last is nil if Count is 0.
	Last *cluster.Task
}

// CountFailures counts the recent failures among the tasks of one slot, which it sorts with the newest first. The rule
// task-restarts and the console share it.
func CountFailures(tasks []*cluster.Task, now time.Time) (f Failures) {
	slices.SortFunc(tasks, newestFirst)
	isRecent := func(at time.Time) bool { return now.Sub(at) < restartWindow }

	for i, t := range tasks {
		if hasFailed(t) && isRecent(t.EndedAt) {
			f.Count++
			f.Last = cmp.Or(f.Last, t)
		}
		if t.Attempt == 0 { // the first of its version
			break
		}

		// The oldest task that is listed was itself a restart, so one more had ended when it was created.
		if i == len(tasks)-1 && hasFailed(t) && f.Count > 0 && isRecent(t.CreatedAt) {
			f.Count++
			f.AtLeast = t.Attempt > 1
		}
	}

	return f
}

func newestFirst(a, b *cluster.Task) int {
	return cmp.Or(b.CreatedAt.Compare(a.CreatedAt), cmp.Compare(b.Attempt, a.Attempt))
}

func taskRestarts(w *World, s *service) Verdict {
	v := fine("has stopped restarting")
	for _, tasks := range s.troubled {
		newest := tasks[0]
		if newest.Attempt < maxRestarts || tasks.lastExitWasClean() {
			continue
		}

		if CountFailures(tasks, w.now).Count >= maxRestarts {
			return problem("keeps restarting").because(w.explainSlot(tasks))
		}

		// The task history may be too short to count. A slot whose task is always this young restarts as often.
		if len(tasks) < maxRestarts && w.now.Sub(newest.CreatedAt) < restartWindow/maxRestarts {
			v = problem("keeps restarting").because(w.explainSlot(tasks))
			v.Wait = restartWindow
		}
	}

	return v
}

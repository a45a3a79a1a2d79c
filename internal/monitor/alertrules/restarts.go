package alertrules

import (
	"shoal.dev/shoal/internal/monitor/status"
)

const maxRestarts = 5

func taskRestarts(w *World, s *service) Verdict {
	v := fine("has stopped restarting")
	for _, tasks := range s.troubled {
		newest := tasks[0]
		if newest.Attempt < maxRestarts || tasks.lastExitWasClean() {
			continue
		}

		if status.CountFailures(tasks, w.now).Count >= maxRestarts {
			return problem("keeps restarting").because(w.explainSlot(tasks))
		}

		// The task history may be too short to count. A slot whose task is always this young restarts as often.
		if len(tasks) < maxRestarts && w.now.Sub(newest.CreatedAt) < status.RecentTime/maxRestarts {
			v = problem("keeps restarting").because(w.explainSlot(tasks))
			v.Wait = status.RecentTime
		}
	}

	return v
}

package alertrules

import (
	"shoal.dev/shoal/internal/monitor/status"
)

const maxRestarts = 5

func taskRestarts(w *World, s *service) Verdict {
	v := fine("has stopped restarting")
	if s.Restarts.Count > 0 {
		return problem(status.KeepsRestarting).because(w.describeCause(s))
	}

	// The task history may be too short to count. A slot whose task is always this young restarts as often.
	for _, slot := range s.Slots {
		isYoung := w.now.Sub(slot[0].CreatedAt) < status.RecentTime/maxRestarts
		if isYoung && slot[0].Attempt >= maxRestarts && len(slot) < maxRestarts && !slot.HasExitedCleanly() {
			v = problem(status.KeepsRestarting).because(w.describeCause(s))
			v.Wait = status.RecentTime
			break
		}
	}
	return v
}

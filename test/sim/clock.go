package sim

import "time"

const year = 365 * 24 * time.Hour

// jumpClocks sets the managers' clocks a year ahead or back again, if that is due before the given step.
func (w *world) jumpClocks(step int) {
	switch step {
	case w.opts.Steps / 3:
		w.setClocks(year, year)
	case 2 * w.opts.Steps / 3:
		w.setClocks(0, -year)
	}
}

// setClocks puts the managers' clocks ahead of the true time, which moves them by step. What a daemon measures with
// its monotonic clock moves along.
func (w *world) setClocks(ahead, step time.Duration) {
	w.tracef("the clocks jump by %v", step)
	for _, m := range w.managers {
		m.store.SetClock(func() time.Time { return time.Now().Add(ahead) })
		m.leaderSince = m.leaderSince.Add(step)
		for id, at := range m.lastHeard {
			m.lastHeard[id] = at.Add(step)
		}
	}

	for _, a := range w.agents {
		a.lastHeartbeat, a.lastContact = a.lastHeartbeat.Add(step), a.lastContact.Add(step)
		for _, task := range a.tasks {
			if !task.exitAt.IsZero() {
				task.exitAt = task.exitAt.Add(step)
			}
		}
	}
}

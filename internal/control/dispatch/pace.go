package dispatch

import "time"

const (
	// Under load, the pause between views is viewCostFactor times the cost of building one, so views take at most a
	// third of one CPU.
	viewCostFactor  = 2
	minViewInterval = 3 * time.Millisecond
	maxViewInterval = time.Second

	// A change of the mesh is a frame to every node, and a heartbeat from each. Past a burst of frameBurst, views are
	// spaced to frameInterval for each frame, so that one frame carries many changes.
	frameInterval = 400 * time.Microsecond
	frameBurst    = 10_000
)

// viewPacer spaces views by what they cost. The first change after a quiet period is never delayed.
type viewPacer struct {
	paidAt time.Time // when the frames so far are paid for; in the past while there is credit
}

// pause returns how long to wait after a view that took the given time, if so many frames with changes were sent
// since the last call.
func (p *viewPacer) pause(now time.Time, took time.Duration, frames int64) time.Duration {
	owed := max(p.paidAt.Sub(now), -frameBurst*frameInterval) + time.Duration(frames)*frameInterval
	owed = min(owed, maxViewInterval)
	p.paidAt = now.Add(owed)

	return min(max(minViewInterval, viewCostFactor*took, owed), maxViewInterval)
}

package agent

import (
	"sync"
	"time"

	"shoal.dev/shoal/internal/link/protocol"
)

// checkClockSkew compares the manager's time in a heartbeat response with the midpoint of the round trip. It passes
// the offset to the Membership and logs when the clocks drift apart or agree again.
func (a *Agent) checkClockSkew(sent, received, managerTime time.Time) {
	if managerTime.IsZero() {
		return
	}

	ahead := sent.Add(received.Sub(sent) / 2).Sub(managerTime)
	a.cfg.Membership.OnClock(ahead)

	offset := protocol.ClockOffset(ahead) // zero if within tolerance
	skewed := offset != 0
	if !a.clockSkewed.CompareAndSwap(!skewed, skewed) {
		return // no change to log
	}

	if skewed {
		a.log.Warn("the clock of this node differs from the manager's: set both by NTP",
			"ahead", offset.Round(time.Second))
	} else {
		a.log.Info("the clock of this node is in sync again")
	}
}

// swarmClock estimates swarm time from the timestamps of frames, so that a node with a wrong clock still starts tasks
// on time and reports correct timestamps.
type swarmClock struct {
	mu         sync.Mutex
	swarmTime  time.Time // from the last frame that set the clock
	receivedAt time.Time // local arrival time of that frame, with a monotonic reading
}

// maxFrameDelay is how far a frame's timestamp may lag the estimate before the clock is set back. A smaller lag is
// attributed to network delay.
const maxFrameDelay = time.Second

// observe updates the estimate from a frame's timestamp.
func (c *swarmClock) observe(at time.Time) {
	if at.IsZero() {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if d := at.Sub(c.nowLocked()); c.swarmTime.IsZero() || d > 0 || d < -maxFrameDelay {
		c.swarmTime, c.receivedAt = at, time.Now()
	}
}

// now returns the estimated swarm time, or local time before the first frame.
func (c *swarmClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked()
}

func (c *swarmClock) nowLocked() time.Time {
	if c.swarmTime.IsZero() {
		return time.Now().UTC().Round(0)
	}
	return c.swarmTime.Add(time.Since(c.receivedAt)).UTC()
}

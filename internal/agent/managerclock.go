package agent

import (
	"time"

	"shoal.dev/shoal/internal/dispatch/protocol"
)

// checkClockSkew compares the manager's time in a heartbeat response with the midpoint of the round trip. It passes
// the offset to the Membership and logs when the clocks drift apart or agree again.
func (a *Agent) checkClockSkew(sent, received, managerTime time.Time) {
	if managerTime.IsZero() {
		return
	}

	ahead := sent.Add(received.Sub(sent) / 2).Sub(managerTime)
	a.cfg.Membership.OnClock(ahead)
	offset := protocol.ClockOffset(ahead)
	if skewed := offset != 0; a.clockSkewed.CompareAndSwap(!skewed, skewed) {
		if skewed {
			a.log.Warn("the clock of this node differs from the manager's: set both by NTP",
				"ahead", offset.Round(time.Second))
		} else {
			a.log.Info("the clock of this node is right again")
		}
	}
}

package agent

import (
	"time"

	"shoal.dev/shoal/internal/dispatch/protocol"
)

// checkClockSkew says when this node's clock begins or ceases to differ from the manager's, which answered a heartbeat
// somewhen between two times of this clock.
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

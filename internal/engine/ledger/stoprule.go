package ledger

import (
	"time"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/engine"
)

// StopRule returns the signal that asks c to stop, and how long it may take; a negative time is unlimited. A container
// whose settings are unknown or invalid gets Docker's defaults.
func (c *Container) StopRule() (unix.Signal, time.Duration) {
	if c.Config != nil {
		if signal, grace, err := stopSettings(c, engine.StopOptions{}); err == nil {
			return signal, grace
		}
	}

	return unix.SIGTERM, defaultGracePeriod
}

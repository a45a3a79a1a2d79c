package liveness

import (
	"fmt"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile"
)

const clockMessagePrefix = "the node's clock is "

// clockSkewMessage returns the status message for a node with a skewed clock, or "". An existing message is kept
// until the skew is gone, so that a drifting clock causes no writes.
func clockSkewMessage(n *cluster.Node, o reconcile.Observed) string {
	clocks, ok := o.(reconcile.ClockObserver)
	if !ok {
		return ""
	}

	offset := clocks.ClockOffset(n.ID)
	switch {
	case offset == 0:
		return ""
	case strings.HasPrefix(n.Status.Message, clockMessagePrefix):
		return n.Status.Message
	case offset > 0:
		return fmt.Sprintf("%s%s ahead of the managers': set them by NTP",
			clockMessagePrefix, offset.Round(time.Second))
	}

	return fmt.Sprintf("%s%s behind the managers': set them by NTP", clockMessagePrefix, (-offset).Round(time.Second))
}

package process

import (
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/sleep"
)

// maxHandoverDelay is how long waiting requests can hold up an upgrade of the edge. A stack that cannot wake may have
// some all the time.
const maxHandoverDelay = 2 * time.Minute

// handoverDelay holds up the replacement of an edge in which requests wait for a task. A replaced edge gets no more
// configurations, so it would never learn of that task.
type handoverDelay struct {
	since time.Time // zero unless a replacement is being held up
}

// holds reports whether the replacement must wait. traffic is the edge's latest report, or nil.
func (d *handoverDelay) holds(c *httproute.Config, traffic map[string]sleep.Traffic, now time.Time) bool {
	if d.since.IsZero() {
		d.since = now
	}
	if mayHaveWaitingRequests(c, traffic) && now.Sub(d.since) < maxHandoverDelay {
		return true
	}

	d.since = time.Time{}
	return false
}

func mayHaveWaitingRequests(c *httproute.Config, traffic map[string]sleep.Traffic) bool {
	for _, svc := range c.Services {
		// A daemon that has just started has no report yet, and nothing could wake a stack while it was away.
		mayBeAwaited := svc.Sleep.Nap != 0 && (traffic == nil || traffic[svc.ID].IsAwaited)
		if mayBeAwaited || svc.Gap.IsOpen() {
			return true
		}
	}
	return false
}

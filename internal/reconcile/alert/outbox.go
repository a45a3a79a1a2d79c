package alert

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/store"
)

const (
	// An alert that finds no room within these limits waits for a later notice.
	maxAlertsPerNotice = 100
	maxQueuedNotices   = 50 // for one receiver

	// noticeLifetime is how long a notice is retried. Its alerts then go into a new one if they still fire.
	noticeLifetime = 24 * time.Hour
)

// outbox collects the next notice for one receiver.
type outbox struct {
	receiver     *cluster.Receiver
	alerts       []cluster.AlertInfo
	queued       int
	lastSequence uint64
	expired      []*cluster.Notice
	undelivered  map[string]bool // the IDs of the alerts in expired
}

// openOutboxes returns an outbox for each receiver.
func openOutboxes(snap *store.Snapshot, now time.Time) (boxes []*outbox) {
	for r := range store.List[*cluster.Receiver](snap) {
		box := &outbox{receiver: r, undelivered: map[string]bool{}}
		boxes = append(boxes, box)

		for _, n := range snap.Notices(r.ID) {
			box.lastSequence = n.Sequence
			if now.Sub(n.CreatedAt) < noticeLifetime {
				box.queued++
				continue
			}

			box.expired = append(box.expired, n)
			for _, a := range n.Alerts {
				box.undelivered[a.ID] = true
			}
		}
	}

	return boxes
}

// notify adds an alert to the outboxes for which it is news, and returns its new Notified. A silence does not hold
// back the end of an alert that a receiver knows of.
func (b *planBuilder) notify(a *cluster.Alert) map[string]cluster.AlertLevel {
	audible := a.Firing() && a.EndedAt.IsZero() && b.snap.SilencedBy(&a.AlertInfo, b.env.Now) == ""
	notified := map[string]cluster.AlertLevel{}
	for _, box := range b.outboxes {
		known := a.Notified[box.receiver.ID]
		if box.undelivered[a.ID] {
			known = ""
		}

		switch {
		case box.isFull():
		case a.Cleared() && known != "":
			box.alerts = append(box.alerts, a.AlertInfo)
			known = ""
		case audible && !known.Reaches(a.Level) && box.receiver.Wants(&a.AlertInfo):
			box.alerts = append(box.alerts, a.AlertInfo)
			known = a.Level
		}

		if known != "" {
			notified[box.receiver.ID] = known
		}
	}

	return notified
}

func (o *outbox) isFull() bool {
	return len(o.alerts) >= maxAlertsPerNotice || o.queued >= maxQueuedNotices
}

func (o *outbox) changes(newID func() string) (changes []store.Change) {
	for _, n := range o.expired {
		changes = append(changes, store.Delete(n))
	}
	if len(o.alerts) == 0 {
		return changes
	}

	return append(changes, store.Create(&cluster.Notice{
		ID:         newID(),
		ReceiverID: o.receiver.ID,
		Sequence:   o.lastSequence + 1,
		Alerts:     o.alerts,
	}))
}

package alert

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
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
}

// expireNotice returns the changes that drop one expired notice, if there is any, and mark its alerts as unsent.
func expireNotice(snap *store.Snapshot, now time.Time) []store.Change {
	for n := range store.List[*cluster.Notice](snap) {
		if now.Sub(n.CreatedAt) < noticeLifetime {
			continue
		}

		changes := []store.Change{store.Delete(n)}
		for _, info := range n.Alerts {
			if old, ok := store.Get[*cluster.Alert](snap, info.ID); ok {
				a := *old
				a.Notified = maps.Clone(old.Notified)
				delete(a.Notified, n.ReceiverID)
				changes = append(changes, store.PutSpec(&a))
			}
		}
		return changes
	}

	return nil
}

// openOutboxes returns an outbox for each receiver.
func openOutboxes(snap *store.Snapshot) (boxes []*outbox) {
	for r := range store.List[*cluster.Receiver](snap) {
		box := &outbox{receiver: r}
		for _, n := range snap.Notices(r.ID) {
			box.lastSequence = n.Sequence
			box.queued++
		}
		boxes = append(boxes, box)
	}

	return boxes
}

// notify adds an alert to the outboxes for which it is news, and returns its new Notified. A silence does not hold
// back the end of an alert that a receiver knows of.
func (b *planBuilder) notify(a *cluster.Alert) map[string]cluster.AlertLevel {
	audible := b.isAudible(a)
	notified := map[string]cluster.AlertLevel{}
	for _, box := range b.outboxes {
		known := a.Notified[box.receiver.ID]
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

func (b *planBuilder) isAudible(a *cluster.Alert) bool {
	return a.Firing() && a.EndedAt.IsZero() && b.snap.SilencedBy(&a.AlertInfo, b.env.Now) == ""
}

// repeatIfDue makes a critical alert news again for its receivers, once a day.
func (b *planBuilder) repeatIfDue(a *cluster.Alert) {
	isDue := b.env.Now.Sub(cmp.Or(a.RepeatedAt, a.FiredAt)) >= cluster.AlertRepeatInterval
	if !isDue || a.Level != cluster.AlertCritical || !b.isAudible(a) {
		return
	}

	a.RepeatedAt = b.env.Now
	renotify(a)
}

// addCause makes a critical alert news again if it has not had this cause before, and reports whether it did. The
// owner who has freed space must learn that the inodes have run out too.
func (b *planBuilder) addCause(a *cluster.Alert, cause string) bool {
	if cause == "" || slices.Contains(a.Causes, cause) {
		return false
	}

	a.Causes = append(slices.Clone(a.Causes), cause)
	renotify(a)
	return true
}

// renotify has a critical alert sent again. A receiver that knows only of a warning gets the alert as soon as its
// outbox has room, and still learns of its end.
func renotify(a *cluster.Alert) {
	a.Notified = maps.Clone(a.Notified)
	for id := range a.Notified {
		a.Notified[id] = cluster.AlertWarning
	}
}

func (o *outbox) isFull() bool {
	return len(o.alerts) >= maxAlertsPerNotice || o.queued >= maxQueuedNotices
}

func (o *outbox) newNotice(id string) *cluster.Notice {
	return &cluster.Notice{
		ID:         id,
		ReceiverID: o.receiver.ID,
		Sequence:   o.lastSequence + 1,
		Alerts:     o.alerts,
	}
}

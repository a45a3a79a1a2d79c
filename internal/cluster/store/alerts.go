package store

import (
	"cmp"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// Alerts lists the firing and pending alerts and, if withCleared is set, the recently cleared ones.
func (s *Snapshot) Alerts(now time.Time, withCleared bool) cluster.AlertList {
	list := cluster.AlertList{Now: now, Alerts: []cluster.AlertStatus{}}
	for a := range List[*cluster.Alert](s) {
		status := cluster.AlertStatus{AlertInfo: a.AlertInfo}
		if !a.Cleared() {
			status.SilencedBy = s.SilencedBy(&a.AlertInfo, now)
		}
		if withCleared || !a.Cleared() {
			list.Alerts = append(list.Alerts, status)
		}
	}

	slices.SortStableFunc(list.Alerts, func(a, b cluster.AlertStatus) int {
		return cmp.Or(cmp.Compare(a.Rank(), b.Rank()), b.Since.Compare(a.Since), cmp.Compare(a.What, b.What))
	})

	return list
}

// SilencedBy returns the ID of a silence that covers the alert, or "".
func (s *Snapshot) SilencedBy(a *cluster.AlertInfo, now time.Time) string {
	for silence := range List[*cluster.Silence](s) {
		if silence.Covers(a, now) {
			return silence.ID
		}
	}
	return ""
}

// Notices returns the notices that have yet to reach a receiver, oldest first.
func (s *Snapshot) Notices(receiverID string) (queue []*cluster.Notice) {
	for n := range List[*cluster.Notice](s) {
		if n.ReceiverID == receiverID {
			queue = append(queue, n)
		}
	}

	slices.SortFunc(queue, func(a, b *cluster.Notice) int { return cmp.Compare(a.Sequence, b.Sequence) })
	return queue
}

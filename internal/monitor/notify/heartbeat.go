package notify

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// FindUnheardAlert returns a critical alert that is not silenced and that no working receiver gets, or nil. Heartbeats
// pause while there is one, because the outside monitor is then the only way to tell the owner.
func FindUnheardAlert(snap *store.Snapshot, now time.Time) *cluster.Alert {
	for a := range store.List[*cluster.Alert](snap) {
		isUrgent := a.Firing() && a.Level == cluster.AlertCritical && a.EndedAt.IsZero()
		if isUrgent && snap.SilencedBy(&a.AlertInfo, now) == "" && !hasWorkingReceiver(snap, a) {
			return a
		}
	}
	return nil
}

func hasWorkingReceiver(snap *store.Snapshot, a *cluster.Alert) bool {
	for r := range store.List[*cluster.Receiver](snap) {
		if r.Wants(&a.AlertInfo) && r.Delivery.Problem == "" {
			return true
		}
	}
	return false
}

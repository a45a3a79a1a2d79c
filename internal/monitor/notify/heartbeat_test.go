package notify

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func TestHeartbeatPausesWhileACriticalAlertReachesNobody(t *testing.T) {
	inBubble(t, cluster.ReceiverHeartbeat, func(b *bubble) {
		b.Put(&cluster.Alert{AlertInfo: cluster.AlertInfo{ID: "1", Level: cluster.AlertCritical, FiredAt: b.Now}})
		b.lead(time.Minute)

		b.Put(&cluster.Receiver{ID: "chat"})
		b.lead(time.Minute)

		plantest.Change(b.Swarm, "chat", func(r *cluster.Receiver) { r.Delivery.Problem = "refused" })
		b.lead(time.Minute)

		b.Put(&cluster.Silence{ID: "all", Until: b.Now.Add(time.Hour)})
		b.lead(time.Minute)
		b.expect(" at 1m1s", " at 3m1s")
	})
}

package notify

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

func TestAnOutageIsReportedDailyWithoutAWrite(t *testing.T) {
	inBubble(t, cluster.ReceiverWebhook, func(b *bubble) {
		start, index := time.Now(), b.Store.Index()
		alert := cluster.AlertInfo{Rule: "node-disk", Level: cluster.AlertCritical, FiredAt: start}
		b.sender.ReportOutage(b.Context(), alert, "over", func() bool { return time.Since(start) > 36*time.Hour })

		b.mu.Lock()
		defer b.mu.Unlock()
		if writes := b.Store.Index() - index; len(b.requests) != 3 || writes != 0 {
			b.Errorf("got %q and %d writes, want the alert twice, its end, and no write", b.requests, writes)
		}
	})
}

package notify

import (
	"context"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	outageInterval = 10 * time.Second
	// maxClearAttempts bounds the retries of the message that an outage is over: a new outage waits for them.
	maxClearAttempts = 6
)

// ReportOutage sends an alert without writing records, for a swarm that cannot write any. Once isOver returns true, it
// clears the alert with the given outcome and returns.
func (s *Sender) ReportOutage(ctx context.Context, a cluster.AlertInfo, outcome string, isOver func() bool) {
	var wg sync.WaitGroup
	for r := range store.List[*cluster.Receiver](s.Store.Snapshot()) {
		if r.Wants(&a) {
			wg.Go(func() {
				if s.announceUntil(ctx, r, a, isOver) {
					s.announceEnd(ctx, r, a, outcome)
				}
			})
		}
	}

	// The outage lasts even if no receiver wants to hear of it.
	for !isOver() && wait.Sleep(ctx, outageInterval) == nil {
	}
	wg.Wait()
}

// announceUntil waits for the end of the outage. Meanwhile it tries to send the alert, a critical one daily, and
// reports whether it did.
func (s *Sender) announceUntil(ctx context.Context, r *cluster.Receiver, a cluster.AlertInfo, isOver func() bool) bool {
	id := cluster.NewID()
	var sentAt time.Time
	for !isOver() {
		needsRepeat := a.Level == cluster.AlertCritical && time.Since(sentAt) >= cluster.AlertRepeatInterval
		isDue := sentAt.IsZero() || needsRepeat
		if isDue && s.Store.Snapshot().SilencedBy(&a, s.Store.Now()) == "" && s.sendUnrecorded(ctx, r, id, a) {
			id, sentAt = cluster.NewID(), time.Now()
		}
		if wait.Sleep(ctx, outageInterval) != nil {
			return false
		}
	}
	return !sentAt.IsZero()
}

func (s *Sender) announceEnd(ctx context.Context, r *cluster.Receiver, a cluster.AlertInfo, outcome string) {
	id, now := cluster.NewID(), s.Store.Now()
	a.EndedAt, a.ClearedAt = now, now
	a.Outcome = outcome

	for range maxClearAttempts {
		if s.sendUnrecorded(ctx, r, id, a) || wait.Sleep(ctx, outageInterval) != nil {
			return
		}
	}
}

func (s *Sender) sendUnrecorded(ctx context.Context, r *cluster.Receiver, id string, a cluster.AlertInfo) bool {
	_, err := s.send(ctx, r, id, a)
	if err != nil && ctx.Err() == nil {
		s.Log.Warn("cannot deliver a notice", "receiver", r.Spec.Name, "rule", a.Rule, "error", err)
	}
	return err == nil
}

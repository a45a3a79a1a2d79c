package notify

import (
	"context"
	"errors"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// pollInterval is how often the queues are checked. Watching the store would cost a wakeup for every write.
	pollInterval = time.Second
	// takeoverDelay is how long a new leader leaves claimed notices alone. Their sender has given up by then.
	takeoverDelay     = sendTimeout + 5*time.Second
	heartbeatInterval = time.Minute
)

// retryDelays holds the delay after each failure of a notice. The last one repeats.
var retryDelays = []time.Duration{10 * time.Second, time.Minute, 5 * time.Minute, 30 * time.Minute}

// Run delivers notices and heartbeats until ctx, which spans one term of leadership, is done. Each receiver has its own
// goroutine, so a slow one holds up no other.
func (s *Sender) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	takeoverAt := time.Now().Add(takeoverDelay)
	var served sync.Map // by receiver ID
	for wait.Sleep(ctx, wait.UntilTick(time.Now(), pollInterval)) == nil {
		for r := range store.List[*cluster.Receiver](s.Store.Snapshot()) {
			if _, ok := served.LoadOrStore(r.ID, true); !ok {
				wg.Go(func() {
					defer served.Delete(r.ID)
					s.serve(ctx, r.ID, takeoverAt)
				})
			}
		}
	}
}

// serve sends one receiver's notices in order, until it is removed.
func (s *Sender) serve(ctx context.Context, receiverID string, takeoverAt time.Time) {
	var lastBeat time.Time
	for {
		snap := s.Store.Snapshot()
		r, ok := store.Get[*cluster.Receiver](snap, receiverID)
		if !ok {
			return
		}

		switch queue := snap.Notices(r.ID); {
		case r.Spec.Type == cluster.ReceiverHeartbeat && time.Since(lastBeat) >= heartbeatInterval:
			lastBeat = time.Now()
			s.beat(ctx, r)
		case len(queue) == 0, queue[0].Claimed && time.Now().Before(takeoverAt):
		case !s.Store.Now().Before(queue[0].RetryAt), mayRetryEarly(snap, r, queue):
			s.deliver(ctx, r, *queue[0])
		}

		if wait.Sleep(ctx, pollInterval) != nil {
			return
		}
	}
}

// mayRetryEarly reports whether, since the last attempt, a test has succeeded, the receiver or its secret has changed,
// or a new notice has come, which must not wait out the backoff of an old one.
func mayRetryEarly(snap *store.Snapshot, r *cluster.Receiver, queue []*cluster.Notice) bool {
	changed := max(r.Version.Index, queue[len(queue)-1].Version.Index)
	if secret, ok := snap.SecretByName(r.Spec.SecretName()); ok {
		changed = max(changed, secret.Version.Index)
	}
	return r.Delivery.Problem == "" || changed > queue[0].Version.Index
}

// deliver claims a notice, sends it and records the outcome.
func (s *Sender) deliver(ctx context.Context, r *cluster.Receiver, n cluster.Notice) {
	// The deadline starts before the claim, so it passes before any later leader's takeoverDelay does.
	attempt, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()

	n.Claimed = true
	_, conflicts, err := s.Store.Propose(attempt, []store.Group{{Changes: []store.Change{store.PutSpec(&n)}}})
	if err != nil || conflicts[0] != nil {
		return
	}

	_, err = s.send(attempt, r, n.ID, n.Alerts...)
	if err != nil && ctx.Err() == nil {
		s.Log.Warn("cannot deliver a notice", "receiver", r.Spec.Name, "error", err)
	}

	s.commit(ctx, func(tx *store.Tx) {
		recordDelivery(tx, r.ID, err, s.Store.Now())
		releaseNotice(tx, n.ID, err, s.Store.Now())
	})
}

// beat sends a heartbeat. It writes only when the outcome differs from the previous one.
func (s *Sender) beat(ctx context.Context, r *cluster.Receiver) {
	if FindUnheardAlert(s.Store.Snapshot(), s.Store.Now()) != nil {
		return
	}

	_, err := s.send(ctx, r, cluster.NewID())
	if r.Delivery == (cluster.Delivery{}) || describe(err) != r.Delivery.Problem {
		s.commit(ctx, func(tx *store.Tx) { recordDelivery(tx, r.ID, err, s.Store.Now()) })
	}
}

// commit retries a transaction for as long as this manager leads, since giving up would send a notice twice.
func (s *Sender) commit(ctx context.Context, write func(*store.Tx)) {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, sendTimeout)
		_, err := s.Store.Update(attempt, func(tx *store.Tx) error {
			write(tx)
			return nil
		})
		cancel()
		if err == nil || errors.Is(err, store.ErrNotLeader) {
			return
		}

		s.Log.Debug("cannot record a delivery", "error", err)
		_ = wait.Sleep(ctx, pollInterval)
	}
}

func recordDelivery(tx *store.Tx, receiverID string, failure error, now time.Time) {
	r, ok := store.Get[*cluster.Receiver](tx.Snapshot, receiverID)
	if !ok {
		return
	}

	r = new(*r)
	r.Delivery.Problem = describe(failure)
	if failure == nil {
		r.Delivery.SentAt = now
	}
	tx.Write(store.PutState(r))
}

// releaseNotice deletes a claimed notice or, after a failure, schedules its next attempt.
func releaseNotice(tx *store.Tx, id string, failure error, now time.Time) {
	n, ok := store.Get[*cluster.Notice](tx.Snapshot, id)
	if !ok || !n.Claimed {
		return
	}
	if failure == nil {
		tx.Write(store.Delete(n))
		return
	}

	n = new(*n)
	n.Claimed = false
	n.RetryAt = now.Add(retryDelays[min(n.Failures, len(retryDelays)-1)])
	n.Failures++
	tx.Write(store.PutSpec(n))
}

func describe(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

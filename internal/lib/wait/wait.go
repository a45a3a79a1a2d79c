// Package wait lets time pass for as long as a context allows, and wakes a loop that waits for work. Its callers
// choose the delays, and decide what to retry.
package wait

import (
	"context"
	"time"

	"github.com/cenkalti/backoff/v5"
)

// Sleep waits until d has passed or ctx is done. It returns ctx's cause, which is nil only if ctx is still active, so
// a loop that sleeps ends with its context even if d is zero.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}

	return context.Cause(ctx)
}

// NewBackoff returns pauses that double from first to longest. They have no jitter, so that a simulation can be
// replayed from its seed.
func NewBackoff(first, longest time.Duration) *backoff.ExponentialBackOff {
	return &backoff.ExponentialBackOff{InitialInterval: first, Multiplier: 2, MaxInterval: longest}
}

// WithGrace returns a context that outlasts ctx by the grace period, for work that should not be cut off halfway.
func WithGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		_ = Sleep(longer, grace) // ends early when the work is done
		cancel()
	})

	return longer, func() {
		stop()
		cancel()
	}
}

// Wake tells a loop that there is work, through a channel of capacity 1. It does not block: wakes that the loop has yet
// to see count as one.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// UntilTick returns the time from now to the clock's next multiple of period, which is at most a period. Loops that
// keep to these ticks wake an idle process once for all of them, and waking costs more than most of them do. All
// machines tick together, so this is not for what every node sends to a manager.
func UntilTick(now time.Time, period time.Duration) time.Duration {
	return period - now.Sub(now.Truncate(period))
}

// Tick returns a channel that delivers once, at the next tick of period; see [UntilTick].
func Tick(period time.Duration) <-chan time.Time { return time.After(UntilTick(time.Now(), period)) }

// IsClosed reports whether c is closed, without waiting. It is for channels on which nothing is sent.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

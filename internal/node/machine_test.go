package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// sleepUntil follows a clock that jumps forward, as after booting without a battery-backed clock, or backward.
func TestAClockThatIsSetWhileSomethingWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var ahead atomic.Int64
		began := time.Now()
		m := Machine{Clock: func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }}
		wait := func(ctx context.Context, at time.Time, wake <-chan struct{}) chan error {
			done := make(chan error, 1)
			go func() { done <- m.sleepUntil(ctx, at, wake) }()
			synctest.Wait()
			return done
		}
		ahead.Store(int64(-24 * time.Hour))
		done := wait(t.Context(), began.Add(time.Hour), nil)
		time.Sleep(10 * time.Second)
		ahead.Store(0)
		if err := <-done; err != nil || time.Since(began) != time.Hour {
			t.Errorf("after %v: %v", time.Since(began), err)
		}

		began = time.Now()
		ahead.Store(int64(time.Hour)) // the clock is an hour ahead, then corrected
		done = wait(t.Context(), began.Add(2*time.Hour), nil)
		ahead.Store(0)
		if err := <-done; err != nil || time.Since(began) != 2*time.Hour {
			t.Errorf("after %v: %v", time.Since(began), err)
		}

		wake := make(chan struct{}, 1)
		done = wait(t.Context(), time.Now().Add(time.Hour), wake)
		wake <- struct{}{}
		if err := <-done; err != nil {
			t.Error(err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		done = wait(ctx, time.Now().Add(time.Hour), nil)
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

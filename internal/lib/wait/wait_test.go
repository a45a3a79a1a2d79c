package wait_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

func TestUntilTick(t *testing.T) {
	const ms = time.Millisecond
	minute := time.Date(2026, 1, 2, 3, 4, 0, 0, time.UTC)
	for past, want := range map[time.Duration]time.Duration{0: 2000 * ms, ms: 1999 * ms, 5900 * ms: 100 * ms} {
		if got := wait.UntilTick(minute.Add(past), 2*time.Second); got != want {
			t.Errorf("%s past the minute: got %s, want %s", past, got, want)
		}
	}
}

func TestSleep(t *testing.T) {
	stopped := errors.New("stopped")
	for _, c := range []struct {
		name            string
		sleep, stopTime time.Duration
		wantTime        time.Duration
		want            error
	}{
		{"the time passes", time.Second, time.Hour, time.Second, nil},
		{"the context ends first", time.Hour, time.Second, time.Second, stopped},
		{"no time", 0, time.Hour, 0, nil},
		{"no time, and the context has ended", 0, 0, 0, stopped},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeoutCause(t.Context(), c.stopTime, stopped)
			defer cancel()

			start := time.Now()
			err := wait.Sleep(ctx, c.sleep)
			if took := time.Since(start); !errors.Is(err, c.want) || took != c.wantTime {
				t.Errorf("%s: got %v after %s, want %v after %s", c.name, err, took, c.want, c.wantTime)
			}
		})
	}
}

func TestNewBackoffDoublesWithoutJitter(t *testing.T) {
	backoff := wait.NewBackoff(time.Second, 5*time.Second)
	for i, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second, 5 * time.Second} {
		if got := backoff.NextBackOff(); got != want {
			t.Errorf("pause %d: got %s, want %s", i, got, want)
		}
	}
}

package wait_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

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

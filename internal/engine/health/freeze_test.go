package health

import (
	"context"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"
)

func TestAFrozenContainerDoesNotTurnUnhealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w Watches
		var isUnhealthy atomic.Bool
		w.Start(t.Context(), "db", Watch{
			Check:   &Check{Interval: time.Second, Timeout: time.Second, Retries: 1},
			Started: time.Now(),
			Health:  &container.Health{Status: container.Healthy},
			Probe: func(ctx context.Context, _ io.Writer, _ func()) (int, error) {
				<-ctx.Done()
				return 0, ctx.Err()
			},
			Publish: func(_ context.Context, h *container.Health) { isUnhealthy.Store(h.Status == container.Unhealthy) },
		})

		thawed := w.NoteFreeze("db", time.Now().Add(2*time.Minute))
		time.Sleep(50 * time.Second)
		thawed()
		time.Sleep(40 * time.Second)
		if isUnhealthy.Load() {
			t.Error("the container turned unhealthy during its freeze, or right after it")
		}

		time.Sleep(time.Minute)
		if !isUnhealthy.Load() {
			t.Error("the container still hangs after its freeze, but counts as healthy")
		}
	})
}

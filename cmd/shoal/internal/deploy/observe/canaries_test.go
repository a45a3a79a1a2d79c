package observe

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestCanariesAddTheirTimeToTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, d := newDeadline(t.Context(), time.Minute)
		defer d.stop()

		start := time.Now()
		d.grant("web", 5*time.Minute)
		d.grant("api", 6*time.Minute) // side by side
		time.Sleep(6 * time.Minute)
		d.grant("web", 5*time.Minute) // once
		d.grant("worker", 2*time.Minute)

		<-ctx.Done()
		took, cause := time.Since(start), context.Cause(ctx)
		if took != 9*time.Minute || cause.Error() != "timed out after 9m0s" {
			t.Errorf("ended after %s with %q, want 9m0s", took, cause)
		}
	})
}

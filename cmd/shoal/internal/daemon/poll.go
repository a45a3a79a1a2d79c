package daemon

import (
	"context"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// MaxSilence is how long a wait goes on without an answer. That covers an election, and a daemon's restart.
const MaxSilence = 30 * time.Second

// Poll calls done after every interval until it returns true or an error, or ctx is canceled. If the calls are slow,
// it pauses longer, so that they take a quarter of the time at most.
func Poll(ctx context.Context, interval time.Duration, done func() (bool, error)) error {
	const longestPause = time.Second
	for {
		start := time.Now()
		if ok, err := done(); ok || err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}

			return err
		}

		DropReadAhead(ctx)
		if err := wait.Sleep(ctx, max(interval, min(3*time.Since(start), longestPause))); err != nil {
			return err
		}
	}
}

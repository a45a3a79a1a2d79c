package httpapi

import (
	"context"
	"errors"
	"time"
)

// abandonedTimeout is how long an operation without a timeout, such as `stop -t -1`, may go on without its client.
const abandonedTimeout = 24 * time.Hour

var (
	errAbandoned = errors.New("the operation did not end within a day after its client left")
	errStopping  = errors.New("the daemon is stopping")
)

// outliveClient returns the context for an operation that must end even if its client leaves: a restart that stopped
// halfway would leave its container down. The daemon's stop still cancels it.
//
// net/http also cancels a request whose client has only closed its writing side, as one that attaches may.
func (a *api) outliveClient(request context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(request))
	go func() {
		clientLeft := request.Done()
		var abandoned <-chan time.Time
		for ctx.Err() == nil {
			select {
			case <-clientLeft:
				clientLeft, abandoned = nil, time.After(abandonedTimeout)
			case <-abandoned:
				cancel(errAbandoned)
			case <-a.Stopping:
				cancel(errStopping)
			case <-ctx.Done():
			}
		}
	}()

	return ctx, func() { cancel(nil) }
}

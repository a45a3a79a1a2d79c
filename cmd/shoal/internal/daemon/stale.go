package daemon

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

type (
	staleKey       struct{}
	warnedStaleKey struct{}
)

// WithOneStaleWarning returns a context in which only the first stale response prints a warning.
func WithOneStaleWarning(ctx context.Context) context.Context {
	return context.WithValue(ctx, warnedStaleKey{}, new(atomic.Bool))
}

// RecordStale returns a context in which the warning of a stale response is stored, instead of being printed.
func RecordStale(ctx context.Context) (context.Context, *atomic.Pointer[string]) {
	warning := new(atomic.Pointer[string])
	return context.WithValue(ctx, staleKey{}, warning), warning
}

// WarnIfStale prints a warning to stderr if the daemon has marked the response as stale.
func WarnIfStale(ctx context.Context, streams command.Streams, resp *http.Response) {
	warning := resp.Header.Get(shoalapi.HeaderStale)
	if warning == "" {
		return
	}

	if recorded, ok := ctx.Value(staleKey{}).(*atomic.Pointer[string]); ok {
		recorded.Store(&warning)
		return
	}
	if warned, ok := ctx.Value(warnedStaleKey{}).(*atomic.Bool); ok && warned.Swap(true) {
		return
	}

	fmt.Fprintln(streams.Err(), "WARNING:", warning)
}

package cloud

import (
	"context"
	"fmt"
	"time"

	"shoal.dev/shoal/internal/lib/wait"
)

// DefaultPause is the longest time between two polls. Hetzner allows one request a second.
const DefaultPause = 4 * time.Second

// Await calls check until it reports that it is done, or fails. The pauses between the calls grow up to maxPause. After
// the timeout, the error names what was awaited.
func Await(ctx context.Context, maxPause, timeout time.Duration, what string, check func() (bool, error)) error {
	deadline := time.Now().Add(timeout)
	pauses := wait.NewBackoff(maxPause/16, maxPause)
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("waited %s in vain for %s", timeout, what)
		}

		if wait.Sleep(ctx, pauses.NextBackOff()) != nil {
			return ctx.Err()
		}
	}
}

type listenerKey struct{}

// withListener returns a context in which [Notify] calls listen.
func withListener(ctx context.Context, listen func(line string)) context.Context {
	return context.WithValue(ctx, listenerKey{}, listen)
}

// Notify shows the user a line of progress during a call of a [Provider], such as an event of a stack. Only the
// goroutine that has received the call may use it.
func Notify(ctx context.Context, format string, args ...any) {
	if listen, ok := ctx.Value(listenerKey{}).(func(string)); ok {
		listen(fmt.Sprintf(format, args...))
	}
}

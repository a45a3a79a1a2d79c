package volume_test

import (
	"slices"
	"time"

	"shoal.dev/shoal/test/e2e"
)

// mayLose allows the loss of the posts whose requests overlap a span of time. WordPress can confirm a post seconds
// after it has stored it: if its database dies in between, it waits for the next one and goes on.
func mayLose(a *e2e.Author, from, until time.Time) { a.UnsafeFrom, a.UnsafeUntil = from, until }

// forget stops expecting a post, and reports whether its loss is allowed.
func forget(a *e2e.Author, p e2e.Post) bool {
	a.Mu.Lock()
	defer a.Mu.Unlock()

	a.Confirmed = slices.DeleteFunc(a.Confirmed, func(other e2e.Post) bool { return other == p })
	return p.At.After(a.UnsafeFrom) && p.Sent.Before(a.UnsafeUntil)
}

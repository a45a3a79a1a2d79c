package audit

import "context"

type withoutEntriesKey struct{}

// WithoutEntries returns a context whose writes get no entries, because they are steps of a request that has its own.
func WithoutEntries(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutEntriesKey{}, true)
}

// GetsEntries reports whether the writes in ctx are recorded.
func GetsEntries(ctx context.Context) bool { return ctx.Value(withoutEntriesKey{}) == nil }

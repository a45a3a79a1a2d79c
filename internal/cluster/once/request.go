// Package once lets a change to the swarm be retried across a change of leader and still be applied at most once.
//
// The manager that a client asks gives the change a [Request] and retries it while the outcome is unknown ([Do],
// [Serve]). The request travels to the leader in a header. There a [Gate] lets one attempt write at a time, and the
// write carries the request's ID into the Raft log. Every manager's store records these IDs in a [History], so a new
// leader recognizes a request that its predecessor has applied.
package once

import (
	"context"
	"fmt"
	"net/http"
	"regexp"

	"shoal.dev/shoal/internal/cluster"
)

// requestHeader carries a [Request] between managers, as "ID SINCE ATTEMPT".
const requestHeader = "Shoal-Request"

var validID = regexp.MustCompile(`^[0-9a-z]{25}$`)

// Request identifies one attempt at a change that writes a single log entry.
type Request struct {
	// ID is the same for all attempts. A record that the change creates gets this ID, too.
	ID string
	// Since is a log index from before the first attempt.
	Since uint64
	// Attempt counts from 0. Earlier attempts may still be running, on this manager or another.
	Attempt int
}

type requestKey struct{}

// withRequest returns a context that carries r.
func withRequest(ctx context.Context, r Request) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// WithoutRequest returns a context for a write that is not part of ctx's request, such as one that undoes it.
func WithoutRequest(ctx context.Context) context.Context {
	return context.WithValue(ctx, requestKey{}, nil)
}

// FromContext returns the request that ctx carries, if any.
func FromContext(ctx context.Context) (Request, bool) {
	r, ok := ctx.Value(requestKey{}).(Request)
	return r, ok
}

// RecordID returns the ID for a new record: the same for every attempt of ctx's request, random without a request.
func RecordID(ctx context.Context) string {
	if r, ok := FromContext(ctx); ok {
		return r.ID
	}

	return cluster.NewID()
}

// SetHeader copies the [Request] in out's context into its header. Without one it deletes the header, which a client
// may have forged.
func SetHeader(out *http.Request) {
	r, ok := FromContext(out.Context())
	if !ok {
		out.Header.Del(requestHeader)
		return
	}

	out.Header.Set(requestHeader, fmt.Sprintf("%s %d %d", r.ID, r.Since, r.Attempt))
}

// AdoptHeader reverses [SetHeader] on the receiving side. It ignores a missing or malformed header.
func AdoptHeader(in *http.Request) *http.Request {
	var r Request
	_, err := fmt.Sscanf(in.Header.Get(requestHeader), "%s %d %d", &r.ID, &r.Since, &r.Attempt)
	if err != nil || !validID.MatchString(r.ID) {
		return in
	}

	return in.WithContext(withRequest(in.Context(), r))
}

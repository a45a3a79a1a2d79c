// Package oncetest lets a test deliver the attempts of a request in an order of its choice.
package oncetest

import (
	"context"
	"fmt"
	"net/http"

	"shoal.dev/shoal/internal/cluster/once"
)

// WithRequest returns the context of a handler to which another manager has forwarded r. It spells the header out, so
// that a change to the format between managers fails the tests.
func WithRequest(ctx context.Context, r once.Request) context.Context {
	forwarded := &http.Request{Header: http.Header{}}
	forwarded.Header.Set("Shoal-Request", fmt.Sprintf("%s %d %d", r.ID, r.Since, r.Attempt))

	return once.AdoptHeader(forwarded.WithContext(ctx)).Context()
}

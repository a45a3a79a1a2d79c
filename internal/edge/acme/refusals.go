package acme

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"shoal.dev/shoal/internal/lib/timespec"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// maxPause is the longest Retry-After that an order waits out, instead of ending.
	maxPause = 10 * time.Second
	// maxRetryAfter is the longest that is obeyed. Let's Encrypt's longest limits span a week.
	maxRetryAfter = 7 * 24 * time.Hour
)

var errUnavailable = errors.New("the authority is unavailable")

// refusals holds what the responses to one order said beyond the errors of acmez, which drops their headers.
type refusals struct {
	mu       sync.Mutex
	retryAt  time.Time // from a Retry-After
	rejected string    // the URL of the last request, if the authority found fault with it
}

type refusalsKey struct{}

// withRefusals returns a context whose requests are noted in the result.
func withRefusals(ctx context.Context) (context.Context, *refusals) {
	r := &refusals{}
	return context.WithValue(ctx, refusalsKey{}, r), r
}

// retryAfter returns for how much longer the authority wants no request. It is negative if it has named no time.
func (r *refusals) retryAfter() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.retryAt.IsZero() {
		return -1
	}
	return max(time.Until(r.retryAt), 0)
}

// wasRejected reports whether the last request went to url, and the authority found fault with it.
func (r *refusals) wasRejected(url string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.rejected == url
}

func (r *refusals) note(url string, resp *http.Response) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.retryAt, r.rejected = time.Time{}, ""
	if isRejection(resp.StatusCode) || resp.StatusCode == http.StatusInternalServerError { // Pebble's for a predecessor
		r.rejected = url
	}

	isBusy := resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode == http.StatusServiceUnavailable
	if delay, ok := parseRetryAfter(resp.Header); ok && isBusy {
		r.retryAt = time.Now().Add(delay)
	}
}

// isRejection reports whether a status finds fault with the request itself, rather than with its time.
func isRejection(status int) bool { return status/100 == 4 && status != http.StatusTooManyRequests }

// parseRetryAfter reads seconds or a date. It compares a date with the server's own clock, if that is given.
func parseRetryAfter(h http.Header) (time.Duration, bool) {
	now, err := http.ParseTime(h.Get("Date"))
	if err != nil {
		now = time.Now()
	}

	delay, ok := timespec.RetryAfter(h.Get("Retry-After"), now)
	return min(delay, maxRetryAfter), ok
}

// politeTransport notes an order's refusals, and sends none of its requests before the time that the authority named.
type politeTransport struct{ *http.Transport }

func (t politeTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	r, ok := req.Context().Value(refusalsKey{}).(*refusals)
	if !ok {
		return t.Transport.RoundTrip(req)
	}

	if delay := r.retryAfter(); delay > maxPause {
		return nil, errUnavailable
	} else if delay > 0 {
		_ = wait.Sleep(req.Context(), delay) // the request fails if its context is done
	}

	resp, err := t.Transport.RoundTrip(req)
	if err == nil {
		r.note(req.URL.String(), resp)
	}
	return resp, err
}

// postponedError is the failure of an order for which the authority has named the time of the next.
type postponedError struct {
	error
	delay time.Duration
}

func (e postponedError) Unwrap() error { return e.error }

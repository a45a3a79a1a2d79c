package images

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	remoteerrors "github.com/containerd/containerd/v2/core/remotes/errors"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/timespec"
)

// These limit the total time that one request waits for an overloaded endpoint. A mirror gets less, because the
// registry can serve the request instead.
const (
	maxRetryWait       = 2 * time.Minute
	maxMirrorRetryWait = 5 * time.Second
)

// errGaveUp marks a failure that retryTransport has found not worth another attempt.
var errGaveUp = errors.New("giving up")

// retryTransport repeats requests without a body that an overloaded registry has refused. It waits as Retry-After
// asks, or else with exponential backoff. It gives up with an error rather than the response, which containerd would
// retry without waiting.
type retryTransport struct {
	next     http.RoundTripper
	backoff  time.Duration
	isMirror bool // without Retry-After, move on to the next endpoint instead of waiting
}

type noRetriesKey struct{}

// withoutRetries returns a context whose requests [retryTransport] does not repeat.
func withoutRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, noRetriesKey{}, true)
}

// RoundTrip implements http.RoundTripper.
func (t retryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body != nil && r.Body != http.NoBody {
		return t.next.RoundTrip(r)
	}

	deadline := time.Now().Add(maxRetryWait)
	if t.isMirror {
		deadline = time.Now().Add(maxMirrorRetryWait)
	}

	if d, ok := r.Context().Deadline(); ok && d.Before(deadline) {
		deadline = d
	}

	for attempt := 1; ; attempt++ {
		resp, err := t.next.RoundTrip(r)
		if err != nil || !isTransientStatus(resp.StatusCode) {
			return resp, err
		}

		refusal := remoteerrors.NewUnexpectedStatusErr(resp)
		_ = resp.Body.Close()

		asked := retryAfter(resp)
		wait := max(asked, t.backoff<<(attempt-1))
		mayRetry := r.Context().Value(noRetriesKey{}) == nil
		switch {
		case !mayRetry && resp.StatusCode == http.StatusTooManyRequests:
			return nil, &engine.RateLimitError{Registry: r.URL.Host, Wait: asked}
		case !mayRetry, t.isMirror && asked <= 0:
			return nil, refusal
		case attempt == maxPullAttempts:
			return nil, fmt.Errorf("%w (%w after %d attempts)", refusal, errGaveUp, attempt)
		case wait > time.Until(deadline):
			return nil, fmt.Errorf("%w (%w: try again in %s)", refusal, errGaveUp, wait.Round(time.Second))
		}

		select {
		case <-time.After(wait):
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		}
	}
}

func isTransientStatus(code int) bool {
	switch code {
	case http.StatusTooManyRequests, http.StatusInternalServerError, http.StatusBadGateway,
		http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}

	return false
}

// retryAfter returns the delay that a response asks for, or 0.
func retryAfter(resp *http.Response) time.Duration {
	delay, _ := timespec.RetryAfter(resp.Header.Get("Retry-After"), time.Now())
	return delay
}

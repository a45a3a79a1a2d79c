package images

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// stallTransport cancels a request when no bytes have moved for limit, whether during the upload, before the response
// or within its body. The total duration is not limited.
type stallTransport struct {
	next  http.RoundTripper
	limit time.Duration
}

var errStalled = errors.New("stalled")

// RoundTrip implements http.RoundTripper.
func (t stallTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	w := &watchdog{
		limit:  t.limit,
		host:   r.URL.Host,
		ctx:    ctx,
		cancel: cancel,
		timer:  time.AfterFunc(t.limit, func() { cancel(errStalled) }),
	}

	r = r.Clone(ctx)
	if r.Body != nil && r.Body != http.NoBody {
		r.Body = &requestBody{r.Body, w}
	}

	resp, err := t.next.RoundTrip(r)
	w.responded.Store(true)
	w.timer.Stop()
	if err != nil {
		err = w.translateError(err)
		cancel(nil)
		return nil, err
	}

	resp.Body = &responseBody{resp.Body, w}
	return resp, nil
}

// watchdog holds the stall timer of one request.
type watchdog struct {
	limit  time.Duration
	host   string
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer

	responded atomic.Bool
}

// translateError replaces err with a stallError if the watchdog canceled the request.
func (w *watchdog) translateError(err error) error {
	if err == nil || !errors.Is(context.Cause(w.ctx), errStalled) {
		return err
	}
	return &stallError{w.host, w.limit}
}

// stallError is errStalled with details for the user.
type stallError struct {
	host  string
	limit time.Duration
}

func (e *stallError) Error() string {
	return fmt.Sprintf("the registry %s has been silent for %s", e.host, e.limit)
}

func (e *stallError) Is(target error) bool { return target == errStalled }

// requestBody resets the stall timer whenever the upload makes progress.
type requestBody struct {
	io.ReadCloser
	watchdog *watchdog
}

func (r *requestBody) Read(b []byte) (int, error) {
	if !r.watchdog.responded.Load() { // the response may arrive before the upload ends
		r.watchdog.timer.Reset(r.watchdog.limit)
	}
	return r.ReadCloser.Read(b)
}

// responseBody runs the stall timer only during a Read, so a slow consumer does not count as a stall.
type responseBody struct {
	io.ReadCloser
	watchdog *watchdog
}

func (r *responseBody) Read(b []byte) (int, error) {
	r.watchdog.timer.Reset(r.watchdog.limit)
	n, err := r.ReadCloser.Read(b)
	r.watchdog.timer.Stop()
	if err == io.EOF {
		return n, err
	}
	return n, r.watchdog.translateError(err)
}

func (r *responseBody) Close() error {
	defer r.watchdog.cancel(nil)
	r.watchdog.timer.Stop()
	return r.ReadCloser.Close()
}

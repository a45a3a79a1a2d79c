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

// stallTransport ends requests to which a server says nothing for limit, be it before its answer or in the middle of one, and
// those of which it takes nothing. How long a request takes in all is not bounded as long as bytes move.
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

type watchdog struct {
	limit  time.Duration
	host   string
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer

	responded atomic.Bool
}

// translateError says that the server stalled, if that is why err happened.
func (w *watchdog) translateError(err error) error {
	if err == nil || !errors.Is(context.Cause(w.ctx), errStalled) {
		return err
	}
	return &stallError{w.host, w.limit}
}

// stallError is errStalled with what a user wants to know.
type stallError struct {
	host  string
	limit time.Duration
}

func (e *stallError) Error() string {
	return fmt.Sprintf("the registry %s has been silent for %s", e.host, e.limit)
}

func (e *stallError) Is(target error) bool { return target == errStalled }

// requestBody is the body of a request. Each byte that the server takes is a sign of life.
type requestBody struct {
	io.ReadCloser
	watchdog *watchdog
}

func (r *requestBody) Read(b []byte) (int, error) {
	if !r.watchdog.responded.Load() { // an answer may come before all was sent
		r.watchdog.timer.Reset(r.watchdog.limit)
	}
	return r.ReadCloser.Read(b)
}

// responseBody is the body of an answer. It may rest while nobody reads it.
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

package once

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/containerd/errdefs"
)

// reply is the response to one attempt.
type reply struct {
	status int
	text   string
}

var retryCases = map[string]struct {
	replies []reply // the last one repeats
	tries   int     // expected attempts; 0 means until the deadline
	want    int     // index of the reply that the client gets
}{
	"made at once":                  {[]reply{{http.StatusCreated, `{"ID":"x"}`}}, 1, 0},
	"no leader":                     {[]reply{leaderless}, 1, 0},
	"refused":                       {[]reply{{http.StatusConflict, "exists"}}, 1, 0},
	"the leader does not know":      {[]reply{unknownOutcome, leaderless, {http.StatusCreated, `{"ID":"x"}`}}, 3, 2},
	"the leader died":               {[]reply{noResponse, {http.StatusNoContent, ""}}, 2, 1},
	"the leader died, and the next": {[]reply{noResponse, noResponse, {http.StatusConflict, "exists"}}, 3, 2},
	"nobody leads any more":         {[]reply{unknownOutcome, leaderless}, 0, 0},
}

var (
	unknownOutcome = reply{http.StatusInternalServerError, ErrUnknownOutcome.Error()}
	noResponse     = reply{http.StatusServiceUnavailable, ErrUnknownOutcome.Error() + ": unexpected EOF"}
	leaderless     = reply{http.StatusServiceUnavailable, "no leader"}
)

// attemptChecker checks that all attempts of a request share one ID.
type attemptChecker struct {
	t        *testing.T
	id       string
	attempts int
}

func (c *attemptChecker) next(ctx context.Context, replies []reply) reply {
	got, ok := FromContext(ctx)
	if !ok || c.id != "" && got.ID != c.id || got.Since != 7 || got.Attempt != c.attempts {
		c.t.Errorf("attempt %d has the request %+v", c.attempts, got)
	}
	c.id = got.ID
	c.attempts++
	return replies[min(c.attempts, len(replies))-1]
}

// The client learns the outcome of its write even if the leader changes.
func TestServeRetries(t *testing.T) {
	for name, tc := range retryCases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := httptest.NewRecorder(), attemptChecker{t: t}
				req := httptest.NewRequest(http.MethodPost, "/v1.44/services/create", strings.NewReader("{}"))
				Serve(w, req, 7, func(w http.ResponseWriter, r *http.Request) {
					if b, err := io.ReadAll(r.Body); err != nil || string(b) != "{}" || r.ContentLength != 2 {
						t.Errorf("try %d has the body %q of %d, %v", c.attempts, b, r.ContentLength, err)
					}

					a := c.next(r.Context(), tc.replies)
					w.WriteHeader(a.status)
					_, _ = io.WriteString(w, a.text)
				})
				if want := tc.replies[tc.want]; w.Code != want.status || w.Body.String() != want.text || tc.tries != 0 && c.attempts != tc.tries {
					t.Errorf("%d %s after %d tries, want %+v after %d", w.Code, w.Body, c.attempts, want, tc.tries)
				}
			})
		})
	}
}

// Do retries in the same cases as Serve.
func TestDoRetries(t *testing.T) {
	for name, tc := range retryCases {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := attemptChecker{t: t}
				err := Do(t.Context(), 7, func(ctx context.Context) error {
					switch a := c.next(ctx, tc.replies); {
					case a.status < http.StatusBadRequest:
						return nil
					case a.status == http.StatusServiceUnavailable:
						return errdefs.ErrUnavailable.WithMessage(a.text)
					default:
						return errors.New(a.text)
					}
				})
				want := tc.replies[tc.want]
				if (err == nil) != (want.status < http.StatusBadRequest) || err != nil && err.Error() != want.text ||
					tc.tries != 0 && c.attempts != tc.tries {
					t.Errorf("%v after %d tries, want %+v after %d", err, c.attempts, want, tc.tries)
				}
			})
		})
	}
}

// A request's ID travels between managers, but a client cannot choose it.
func TestRequestHeader(t *testing.T) {
	want := Request{ID: strings.Repeat("a", 25), Since: 9, Attempt: 2}
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r = r.WithContext(withRequest(r.Context(), want))
	SetHeader(r)
	received := httptest.NewRequest(http.MethodPost, "/", nil)
	received.Header = r.Header
	if got, ok := FromContext(AdoptHeader(received).Context()); !ok || got != want {
		t.Errorf("got %+v", got)
	}

	SetHeader(received) // drops the header, as if a client had set it
	if _, ok := FromContext(AdoptHeader(received).Context()); ok {
		t.Error("a client chose its request's identity")
	}
}

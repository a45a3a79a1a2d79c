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

// reply is an answer to a change.
type reply struct {
	status int
	text   string
}

var repeated = map[string]struct {
	replies []reply // the last one is given again and again
	tries   int     // 0: for as long as it is repeated
	want    int     // the reply that the client gets
}{
	"made at once":                  {[]reply{{http.StatusCreated, `{"ID":"x"}`}}, 1, 0},
	"no leader":                     {[]reply{leaderless}, 1, 0},
	"refused":                       {[]reply{{http.StatusConflict, "exists"}}, 1, 0},
	"the leader does not know":      {[]reply{sealed, leaderless, {http.StatusCreated, `{"ID":"x"}`}}, 3, 2},
	"the leader died":               {[]reply{unanswered, {http.StatusNoContent, ""}}, 2, 1},
	"the leader died, and the next": {[]reply{unanswered, unanswered, {http.StatusConflict, "exists"}}, 3, 2},
	"nobody leads any more":         {[]reply{sealed, leaderless}, 0, 0},
}

var (
	sealed     = reply{http.StatusInternalServerError, ErrUnknownOutcome.Error()}
	unanswered = reply{http.StatusServiceUnavailable, ErrUnknownOutcome.Error() + ": unexpected EOF"}
	leaderless = reply{http.StatusServiceUnavailable, "no leader"}
)

// tries checks that every try of a change has one identity.
type tries struct {
	t  *testing.T
	id string
	n  int
}

func (c *tries) next(ctx context.Context, of []reply) reply {
	got, ok := FromContext(ctx)
	if !ok || c.id != "" && got.ID != c.id || got.Since != 7 || got.Attempt != c.n {
		c.t.Errorf("try %d has the identity %+v", c.n, got)
	}
	c.id = got.ID
	c.n++
	return of[min(c.n, len(of))-1]
}

// TestChangesAreRepeated makes a change while leaders change: who asked learns what became of it.
func TestChangesAreRepeated(t *testing.T) {
	for name, tc := range repeated {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := httptest.NewRecorder(), tries{t: t}
				Serve(w, httptest.NewRequest(http.MethodPost, "/v1.44/services/create", strings.NewReader("{}")), 7, func(w http.ResponseWriter, r *http.Request) {
					if b, err := io.ReadAll(r.Body); err != nil || string(b) != "{}" || r.ContentLength != 2 {
						t.Errorf("try %d has the body %q of %d, %v", c.n, b, r.ContentLength, err)
					}

					a := c.next(r.Context(), tc.replies)
					w.WriteHeader(a.status)
					_, _ = io.WriteString(w, a.text)
				})
				if want := tc.replies[tc.want]; w.Code != want.status || w.Body.String() != want.text || tc.tries != 0 && c.n != tc.tries {
					t.Errorf("%d %s after %d tries, want %+v after %d", w.Code, w.Body, c.n, want, tc.tries)
				}
			})
		})
	}
}

// TestWhatManagersAskIsRepeated is the same for what is not of the Engine API.
func TestWhatManagersAskIsRepeated(t *testing.T) {
	for name, tc := range repeated {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := tries{t: t}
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
				if (err == nil) != (want.status < http.StatusBadRequest) || err != nil && err.Error() != want.text || tc.tries != 0 && c.n != tc.tries {
					t.Errorf("%v after %d tries, want %+v after %d", err, c.n, want, tc.tries)
				}
			})
		})
	}
}

// TestARequestsIdentityTravels between managers, and only there.
func TestARequestsIdentityTravels(t *testing.T) {
	want := Request{ID: strings.Repeat("a", 25), Since: 9, Attempt: 2}
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r = r.WithContext(withRequest(r.Context(), want))
	SetHeader(r)
	there := httptest.NewRequest(http.MethodPost, "/", nil)
	there.Header = r.Header
	if got, ok := FromContext(AdoptHeader(there).Context()); !ok || got != want {
		t.Errorf("got %+v", got)
	}

	SetHeader(there) // as of a client that made one up
	if _, ok := FromContext(AdoptHeader(there).Context()); ok {
		t.Error("a client chose its request's identity")
	}
}

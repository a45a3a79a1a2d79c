package images

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// overloadedRegistry refuses a number of requests, then accepts all.
type overloadedRegistry struct {
	refusals   int
	status     int
	retryAfter string
}

func (o *overloadedRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if o.refusals > 0 {
		o.refusals--
		w.Header().Set("Retry-After", o.retryAfter)
		w.WriteHeader(o.status)
	}

	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func TestRetryTransport(t *testing.T) {
	for _, test := range []struct {
		registry overloadedRegistry
		wait     time.Duration // on the fake clock, which starts in 2000
		err      error
	}{
		{overloadedRegistry{2, 429, "5"}, 10 * time.Second, nil},
		{overloadedRegistry{1, 503, "Sat, 01 Jan 2000 00:00:30 GMT"}, 30 * time.Second, nil},
		{overloadedRegistry{2, 502, ""}, 3 * time.Second, nil},
		{overloadedRegistry{99, 429, "soon"}, 7 * time.Second, errGaveUp},
		{overloadedRegistry{1, 429, "21600"}, 0, errGaveUp},
		{overloadedRegistry{1, 404, "5"}, 0, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			_, err := retryTransport{
				next:    &test.registry,
				backoff: time.Second,
			}.RoundTrip(httptest.NewRequest("GET", "/", nil))
			if waited := time.Since(start); !errors.Is(err, test.err) || waited != test.wait {
				t.Errorf("%+v: %v after %s", test, err, waited)
			}
		})
	}
}

func TestOverloadedMirrorYieldsToTheRegistry(t *testing.T) {
	for retryAfter, want := range map[string]time.Duration{"": 0, "2": 4 * time.Second, "30": 0} {
		synctest.Test(t, func(t *testing.T) {
			mirror := retryTransport{
				next:     &overloadedRegistry{99, 429, retryAfter},
				backoff:  time.Second,
				isMirror: true,
			}
			start := time.Now()
			_, err := mirror.RoundTrip(httptest.NewRequest("GET", "/", nil))
			if waited := time.Since(start); err == nil || waited != want {
				t.Errorf("Retry-After %q: %v after %s; want an error after %s", retryAfter, err, waited, want)
			}
		})
	}
}

package acme

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab/authority"
)

// orderOnce makes one attempt for the site, whose problem must contain want, or be empty like it.
func (w *world) orderOnce(want string) *cluster.Certificate {
	w.t.Helper()
	snap := w.Store.Snapshot()
	if err := newIssuer(w.Config, snap.Edge()).obtain(w.t.Context(), recordOf(snap, site)); err != nil {
		w.t.Fatal(err)
	}

	cert := recordOf(w.Store.Snapshot(), site)
	if !strings.Contains(cert.Problem, want) || want == "" && cert.Problem != "" {
		w.t.Fatalf("got the problem %q, want %q", cert.Problem, want)
	}
	return cert
}

// payloadHas reports whether a signed request has the field.
func payloadHas(r *http.Request, field string) bool {
	body, _ := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))

	var signed struct{ Payload string }
	_ = json.Unmarshal(body, &signed)
	payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
	return bytes.Contains(payload, []byte(`"`+field+`"`))
}

// refusal is how an authority responds to new orders.
type refusal struct {
	status     int
	problem    string
	retryAfter string
	// onlyReplacing spares the orders without a predecessor.
	onlyReplacing bool
}

// refusingWorld has an authority that refuses new orders while refusal is set.
type refusingWorld struct {
	*world
	refusal atomic.Pointer[refusal]
	refused atomic.Int32
	named   atomic.Bool // an order has named its predecessor
}

func newRefusingWorld(t *testing.T) *refusingWorld {
	w := &refusingWorld{}
	w.world = newWorldWith(t, true, authority.Options{Intercept: w.intercept})
	return w
}

func (w *refusingWorld) intercept(resp http.ResponseWriter, req *http.Request) bool {
	if !payloadHas(req, "identifiers") {
		return false
	}

	replaces := payloadHas(req, "replaces")
	if replaces {
		w.named.Store(true)
	}

	r := w.refusal.Load()
	if r == nil || r.onlyReplacing && !replaces {
		return false
	}

	w.refused.Add(1)
	resp.Header().Set("Content-Type", "application/problem+json")
	resp.Header().Set("Retry-After", r.retryAfter)
	resp.WriteHeader(r.status)
	fmt.Fprintf(resp, `{"type": "urn:ietf:params:acme:error:%s", "detail": "said %[1]s"}`, r.problem)
	return true
}

func TestOrdersObeyRetryAfter(t *testing.T) {
	w := newRefusingWorld(t)
	now := time.Now()
	w.Store.SetClock(func() time.Time { return now })

	for _, tt := range []struct {
		refusal  refusal
		problem  string
		delay    time.Duration
		failures int
	}{
		{refusal{status: 429, problem: "rateLimited", retryAfter: "180000"}, "said rateLimited", 50 * time.Hour, 0},
		{refusal{status: 503, problem: "serverInternal", retryAfter: "7200"}, "is unavailable", 2 * time.Hour, 0},
		{refusal{status: 429, problem: "rateLimited"}, "said rateLimited", time.Minute, 1},
	} {
		w.refusal.Store(&tt.refusal)
		w.refused.Store(0)

		cert := w.orderOnce(tt.problem)
		delay := cert.RetryAt.Sub(now)
		if delay > tt.delay || delay < tt.delay-orderTimeout || cert.Failures != tt.failures || w.refused.Load() != 1 {
			t.Errorf("%+v: next order in %s, %d failures, %d requests; want %s, %d and 1",
				tt.refusal, delay, cert.Failures, w.refused.Load(), tt.delay, tt.failures)
		}
	}
}

func TestARenewalNamesItsPredecessorUnlessThatIsRefused(t *testing.T) {
	w := newRefusingWorld(t)
	w.orderOnce("")

	w.refusal.Store(&refusal{status: 429, problem: "rateLimited"})
	w.orderOnce("said rateLimited")
	w.refusal.Store(nil)
	w.named.Store(false)
	if w.orderOnce(""); !w.named.Load() {
		t.Error("after a failure, the order did not name its predecessor")
	}

	for status, problem := range map[int]string{400: "malformed", 500: "serverInternal"} {
		w.refusal.Store(&refusal{status: status, problem: problem, onlyReplacing: true})
		w.orderOnce("")
	}
}

func TestParseRetryAfter(t *testing.T) {
	const date = "Wed, 21 Oct 2015 07:28:00 GMT"
	for value, want := range map[string]string{
		"120":                           "2m0s true",
		"4000000000":                    "168h0m0s true",
		"Wed, 21 Oct 2015 08:28:00 GMT": "1h0m0s true",
		"Tue, 20 Oct 2015 08:28:00 GMT": "0s true",
		"-1":                            "0s false",
		"":                              "0s false",
	} {
		if got := fmt.Sprint(parseRetryAfter(http.Header{"Retry-After": {value}, "Date": {date}})); got != want {
			t.Errorf("%q: got %s, want %s", value, got, want)
		}
	}
}

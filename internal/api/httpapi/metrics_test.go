package httpapi_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

type recordingMetrics struct{ query usage.Query }

func (m *recordingMetrics) Requests(_ context.Context, service string) (*shoalapi.Requests, error) {
	if service != "web" {
		return nil, errdefs.ErrNotFound
	}
	return &shoalapi.Requests{}, nil
}

func TestRequests(t *testing.T) {
	h := httpapi.New(httpapi.Config{Metrics: &recordingMetrics{}})
	for service, want := range map[string]int{"web": http.StatusOK, "db": http.StatusNotFound} {
		if w := request(t, h, "GET", "/shoal/v1/requests?service="+service, "", ""); w.Code != want {
			t.Errorf("%s: %d %s, want %d", service, w.Code, w.Body, want)
		}
	}
}

func (m *recordingMetrics) Metrics(_ context.Context, q usage.Query) (*usage.Result, error) {
	m.query = q
	return &usage.Result{}, nil
}

func TestMetrics(t *testing.T) {
	backend := &recordingMetrics{}
	h := httpapi.New(httpapi.Config{Metrics: backend})
	w := request(t, h, "GET",
		"/shoal/v1/metrics?name=web&measure=cpu,sent&measure=read&since=1&until=2&step=5m&points=3", "", "")

	want := usage.Query{
		Of:       usage.Services,
		Name:     "web",
		Measures: []string{"cpu", "sent", "read"},
		Since:    time.Unix(1, 0),
		Until:    time.Unix(2, 0),
		Step:     5 * time.Minute,
		Points:   3,
	}
	if diff := cmp.Diff(want, backend.query); w.Code != http.StatusOK || diff != "" {
		t.Errorf("%d %s", w.Code, diff)
	}

	for _, key := range []string{"since", "until", "step", "points"} {
		if w := request(t, h, "GET", "/shoal/v1/metrics?"+key+"=x", "", ""); w.Code != http.StatusBadRequest {
			t.Errorf("bad %s: %d %s", key, w.Code, w.Body)
		}
	}
}

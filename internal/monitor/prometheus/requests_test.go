package prometheus

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/lib/usage"
)

type withEdge struct{ oneTask }

func (withEdge) Requests(context.Context) *usage.EdgeCounts {
	r := usage.Requests{Statuses: [5]uint64{1: 3, 4: 1}, Failed: 2, Latency: usage.Latency{0: 1, 2: 2, 15: 2},
		Micros: 5e7}
	return &usage.EdgeCounts{Tallies: []usage.Tally{
		{Service: "web", Version: "a", Requests: r},
		{ServiceID: "removed", Requests: r},
		{ServiceID: "also removed", Requests: r},
	}}
}

func TestRequests(t *testing.T) {
	w := httptest.NewRecorder()
	Handler(withEdge{}, "1.0", "").ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))

	const labels = `service="web",stack="",version="a"`
	for _, want := range []string{
		`shoal_edge_requests_total{code="2xx",` + labels + `} 3`,
		`shoal_edge_requests_total{code="4xx",` + labels + `} 0`,
		`shoal_edge_failed_attempts_total{` + labels + `} 2`,
		`shoal_edge_request_seconds_bucket{` + labels + `,le="0.002"} 1`,
		`shoal_edge_request_seconds_bucket{` + labels + `,le="16.384"} 3`,
		`shoal_edge_request_seconds_bucket{` + labels + `,le="+Inf"} 5`,
		`shoal_edge_request_seconds_sum{` + labels + `} 50`,
	} {
		if !strings.Contains(w.Body.String(), want+"\n") {
			t.Errorf("no %s in\n%s", want, w.Body)
		}
	}
}

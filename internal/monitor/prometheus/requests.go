package prometheus

import (
	"context"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"shoal.dev/shoal/internal/lib/usage"
)

// requestMetrics describes the counts of the node's edge.
type requestMetrics struct{ responses, failures, latency metric }

func newRequestMetrics() requestMetrics {
	return requestMetrics{
		responses: newMetric("edge_requests_total", "Responses of this node's edge, by class of status.",
			"stack", "service", "version", "code"),
		failures: newMetric("edge_failed_attempts_total", "Attempts that got no response from a task.",
			"stack", "service", "version"),
		latency: newMetric("edge_request_seconds", "Time until the response's header.", "stack", "service", "version"),
	}
}

func (c *collector) collectRequests(ctx context.Context, out chan<- prometheus.Metric) {
	counts := c.source.Requests(ctx)
	if counts == nil {
		return
	}

	for _, t := range counts.Tallies {
		if t.Service == "" { // it has lost its route
			continue
		}

		stack := strings.ToValidUTF8(t.Stack, "\uFFFD")
		for i, n := range t.Statuses {
			c.requests.responses.send(out, float64(n), stack, t.Service, t.Version, strconv.Itoa(i+1)+"xx")
		}
		c.requests.failures.send(out, float64(t.Failed), stack, t.Service, t.Version)

		buckets, upTo := map[float64]uint64{}, uint64(0)
		for i, n := range t.Latency[:usage.NumBuckets-1] {
			upTo += n
			buckets[usage.BucketBound(i).Seconds()] = upTo
		}
		out <- prometheus.MustNewConstHistogram(c.requests.latency.desc, t.Latency.Total(), float64(t.Micros)/1e6,
			buckets, stack, t.Service, t.Version)
	}
}

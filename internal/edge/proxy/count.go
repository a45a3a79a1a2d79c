package proxy

import (
	"net/http"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/lib/usage"
)

// outcome tells how a request went. It is complete when [exchange.finish] has counted it.
type outcome struct {
	start time.Time
	// status is that of the response. It is 0 before there is one, and if the client gave up.
	status int
	// latency is the time until the response's header, or until the client gave up.
	latency time.Duration
	// backend is the last that was tried, or nil. err is why it gave no response.
	backend *backend
	err     error
	counted bool
}

// noteAttempt records what came of sending r to b.
func noteAttempt(r *http.Request, b *backend, resp *http.Response, err error) {
	x, ok := r.Context().Value(exchangeKey{}).(*exchange)
	if !ok {
		return
	}

	switch {
	case err != nil || isEndless(resp):
		x.occupyBackend(nil)
	case x.occupied != b: // the response of an earlier attempt is used after all
		x.occupyBackend(b)
	}

	x.backend, x.err = b, err
	switch {
	case err == nil && resp.StatusCode == http.StatusSwitchingProtocols: // it bypasses WriteHeader
		x.count(resp.StatusCode)
		x.addRequestID(resp.Header)
	case err != nil && !x.clientFailed():
		b.tally.Load().addFailure()
	}
}

// clientFailed reports whether the client has left, or has broken off its request's body.
func (x *exchange) clientFailed() bool {
	return x.ctx.Err() != nil || x.body != nil && x.body.broken.Load()
}

// count counts the request, unless that is done. It does so with the response's header, since a stream may go on for
// hours. The status is 0 if the request ends without a response.
func (x *exchange) count(status int) {
	if x.counted {
		return
	}

	x.counted = true
	x.latency = time.Since(x.start)
	x.status = status
	if status == 0 {
		x.status = http.StatusBadGateway
	}

	// A task may answer the end of its client's connection with an error.
	taskResponded := x.backend != nil && x.err == nil && x.ctx.Err() == nil
	if x.status >= http.StatusInternalServerError && (!taskResponded || status == 0) && x.clientFailed() {
		x.status = 0
	}

	switch {
	case x.turnedAway != "":
	case x.backend != nil:
		x.backend.tally.Load().add(x.status, x.latency)
	case x.route != nil:
		x.route.tally.Load().add(x.status, x.latency)
	}
}

// add counts a request. With status 0, its client gave up. A nil tally counts nothing, here and below.
func (t *tally) add(status int, latency time.Duration) {
	if t == nil {
		return
	}

	if status != 0 {
		atomic.AddUint64(&t.counts.Statuses[min(max(status/100, 1), len(t.counts.Statuses))-1], 1)
	}
	atomic.AddUint64(&t.counts.Latency[usage.BucketOf(latency)], 1)
	atomic.AddUint64(&t.counts.Micros, uint64(latency.Microseconds()))
}

// addFailure counts an attempt that got no response.
func (t *tally) addFailure() {
	if t != nil {
		atomic.AddUint64(&t.counts.Failed, 1)
	}
}

package proxy

import (
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/visitors"
	"shoal.dev/shoal/internal/lib/usage"
)

// result is what came of the first attempt of a trial's request.
type result int

const (
	resultGood      result = iota
	resultRefused          // a 4xx
	resultError            // a 5xx, no response, or a part of one
	resultUnreached        // an error that reached no task
	resultAbandoned        // the client gave up
)

// judged is the first attempt of a request in a trial.
type judged struct {
	visitors.Choice
	side, other *side
	cookie      string
	exchange    *exchange // nil for a request of the edge's own
}

// attempt sends r to b. Unless j is nil, it counts the result for the verdict.
func (b *backend) attempt(r *http.Request, j *judged) (*http.Response, error) {
	if j == nil {
		return b.roundTrip(r)
	}

	start := time.Now()
	resp, err := b.roundTrip(r)
	if err != nil {
		j.count(b, j.judgeError(r, err), time.Since(start))
		return nil, err
	}

	got := judgeHeader(resp)
	if r.Context().Err() != nil { // the task has seen the end of its client's connection
		got = resultAbandoned
	}
	j.count(b, got, time.Since(start))
	if got != resultError {
		j.setCookie(resp)
	}

	switch {
	case resp.StatusCode == http.StatusNotFound && isAsset(r):
		return j.askOtherSide(r, b, resp), nil
	case got != resultGood, resp.StatusCode == http.StatusSwitchingProtocols:
		return resp, nil
	}

	resp.Body = &judgedBody{ReadCloser: resp.Body, onEnd: func(err error) {
		if err == io.EOF {
			j.countMishap(b, judgeGRPC(resp.Trailer))
		} else {
			j.countMishap(b, j.judgeError(r, err))
		}
	}}
	return resp, nil
}

func (j *judged) setCookie(resp *http.Response) {
	if j.IsNew && j.exchange != nil {
		spec := httproute.Cookie{Name: j.cookie, HTTPOnly: true, Secure: j.exchange.secure}
		resp.Header.Add("Set-Cookie", stickyCookie(&spec, j.side.name))
	}
}

// askOtherSide returns the other version's response for an asset that b lacks, if that has it. No cookie tells the
// side of a page that came from a cache, or from before the trial.
func (j *judged) askOtherSide(r *http.Request, b *backend, missing *http.Response) *http.Response {
	other := j.other.pick(nil)
	if other == nil {
		return missing
	}

	found, err := other.roundTrip(r)
	if err == nil && found.StatusCode < http.StatusBadRequest {
		missing.Body.Close()
		return found
	}
	if err == nil {
		found.Body.Close()
	}

	noteAttempt(r, b, missing, nil)
	return missing
}

func (j *judged) judgeError(r *http.Request, err error) result {
	switch {
	case r.Context().Err() != nil, j.exchange != nil && j.exchange.clientFailed():
		return resultAbandoned
	case errors.Is(err, errNotConnected):
		return resultUnreached
	}
	return resultError
}

func judgeHeader(resp *http.Response) result {
	switch {
	case resp.StatusCode >= http.StatusInternalServerError:
		return resultError
	case resp.StatusCode >= http.StatusBadRequest:
		return resultRefused
	}
	return judgeGRPC(resp.Header) // a call that fails at once has no trailer
}

// judgeGRPC sorts the status of a gRPC call as its usual mapping to HTTP does.
func judgeGRPC(h http.Header) result {
	switch h.Get("Grpc-Status") {
	case "", "0", "1": // OK, CANCELLED
		return resultGood
	case "2", "4", "12", "13", "14", "15": // UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS
		return resultError
	}
	return resultRefused
}

// count counts the request with its header, since a stream may go on for hours.
func (j *judged) count(b *backend, got result, latency time.Duration) {
	t := b.tally.Load()
	if t == nil {
		return
	}

	if j.IsTimed {
		atomic.AddUint64(&t.counts.Drawn.Latency[usage.BucketOf(latency)], 1)
	}
	if got != resultAbandoned {
		atomic.AddUint64(&t.counts.Drawn.Requests, 1)
	}
	j.countMishap(b, got)
}

// countMishap counts what has gone wrong with a request, if anything.
func (j *judged) countMishap(b *backend, got result) {
	switch t := b.tally.Load(); {
	case t == nil:
	case got == resultRefused:
		j.CountRefusal(&t.counts.Drawn)
	case got == resultError, got == resultUnreached:
		if isEvidence := j.CountError(&t.counts.Drawn); isEvidence && got == resultUnreached {
			atomic.AddUint64(&t.counts.Drawn.Unreached, 1)
		}
	}
}

// judgedBody tells once how reading a response's body has ended.
type judgedBody struct {
	io.ReadCloser
	onEnd func(error)
}

func (b *judgedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && b.onEnd != nil {
		b.onEnd(err)
		b.onEnd = nil
	}
	return n, err
}

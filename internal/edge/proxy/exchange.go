package proxy

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// stallTimeout is how long a client may neither send the body it announced nor read the response. A transfer that
	// makes progress may take any time.
	stallTimeout = time.Minute
	// bufferedBytes is how much of a response the servers buffer without waiting for the client.
	bufferedBytes = 2 << 10
)

// exchange holds the state of one request and is its [http.ResponseWriter].
type exchange struct {
	http.ResponseWriter
	outcome
	logged
	ctx     context.Context // done when the client has left
	proxy   *Proxy
	table   *table
	route   *route // nil if none matches
	request httproute.Request
	url     url.URL // before any middleware
	// sentPath is the path with the client's escapes, dot segments and empty segments.
	sentPath string
	secure   bool // the client uses HTTPS, perhaps to a trusted proxy
	// forwardedFor is the X-Forwarded-For that a trusted proxy sent.
	forwardedFor []string
	// caller is the stack of the preview whose own task has sent the request, or "".
	caller       string
	loginCookies []string // the edge's own, as NAME=VALUE
	token        string   // the secret of the client's bearer token, if that is one of Shoal's
	// turnedAway says why the edge has responded by itself, as planned. Such a request does not count for its service.
	turnedAway string
	// editors change the response's headers, the last one first.
	editors []func(http.Header)
	// isPrivate means that a check has admitted the request, so that no editor may let a CDN keep the response.
	isPrivate bool

	version   int // major version of HTTP
	hasTLS    bool
	chunked   bool
	body      *timedBody   // nil if there is none
	trailer   *http.Header // where the server puts the request's, at the end of the body
	upload    *upload      // nil if the request went to its task in one write
	held      []*heldBody
	occupied  *backend // where the request counts as open, or nil
	responded bool
	written   int
}

type exchangeKey struct{}

func exchangeOf(r *http.Request) *exchange { return r.Context().Value(exchangeKey{}).(*exchange) }

// newExchange returns an exchange and a copy of r that carries it. The caller must call finish.
func (p *Proxy) newExchange(w http.ResponseWriter, r *http.Request) (*exchange, *http.Request) {
	x := &exchange{
		ResponseWriter: w,
		outcome:        outcome{start: time.Now()},
		ctx:            r.Context(),
		proxy:          p,
		table:          p.table.Load(),
		version:        r.ProtoMajor,
		hasTLS:         r.TLS != nil,
		chunked:        len(r.TransferEncoding) > 0,
		trailer:        &r.Trailer,
	}

	r = r.WithContext(context.WithValue(r.Context(), exchangeKey{}, x))
	if x.version == 3 && r.ContentLength < 0 && isSafe(r.Method) {
		r.ContentLength = 0 // HTTP/3 does not announce that there is no body
	}

	if r.ContentLength != 0 {
		x.body = &timedBody{ReadCloser: r.Body, control: http.NewResponseController(w), multiplexed: x.version > 1}
		r.Body = x.body
		if !x.body.multiplexed {
			x.body.setDeadline(x.start.Add(stallTimeout)) // the server drains an unread body
		}
	}

	return x, r
}

// finish ends a request, however it went.
func (x *exchange) finish() {
	if x.upload != nil && x.upload.release != nil {
		x.upload.release()
	}

	x.occupyBackend(nil)
	x.count(0)
	x.writeLog()

	if x.body != nil {
		x.body.detach()
	}
	for _, body := range x.held {
		body.release()
	}
}

// allowIdleBody lifts the stall timeout of the request's body, for a stream.
func (x *exchange) allowIdleBody() {
	if x.body != nil && x.body.multiplexed {
		x.body.detach()
	}
}

func (x *exchange) Unwrap() http.ResponseWriter { return x.ResponseWriter }

func (x *exchange) WriteHeader(status int) {
	if status >= http.StatusOK && !x.responded {
		x.responded = true
		x.count(status)
		x.completeHeader(x.Header())
	}
	x.ResponseWriter.WriteHeader(status)
}

func (x *exchange) completeHeader(h http.Header) {
	if h["Content-Type"] == nil {
		h["Content-Type"] = nil // keeps the server from guessing one
	}
	if x.hasTLS && x.proxy.hasQUIC.Load() {
		h["Alt-Svc"] = []string{`h3=":443"; ma=3600`}
	}

	x.addRequestID(h)
	for _, edit := range slices.Backward(x.editors) {
		edit(h)
	}
	if x.isPrivate {
		forbidSharedCaching(h)
	}

	// A task that responds early may still read. By default, the server of HTTP/1 would now discard the body. The
	// connection then ends with this request, since the rest of the body may never be read.
	if x.version == 1 && x.backend != nil && x.err == nil && !x.body.hasEnded() {
		_ = http.NewResponseController(x.ResponseWriter).EnableFullDuplex() // that server supports it
		h.Set("Connection", "close")
	}

	// A chunked request may also have had a Content-Length, by which a proxy in front may have framed it (RFC 9112,
	// section 6.1). In HTTP/2, the header becomes a GOAWAY frame.
	if x.chunked || x.version < 3 && x.proxy.retiring.Load() {
		h.Set("Connection", "close")
	}
}

func (x *exchange) Write(p []byte) (int, error) {
	if !x.responded {
		x.WriteHeader(http.StatusOK)
	}

	x.written += len(p)
	if x.written > bufferedBytes {
		x.setWriteDeadline(time.Now().Add(stallTimeout))
		defer x.setWriteDeadline(time.Time{})
	}

	return x.ResponseWriter.Write(p)
}

func (x *exchange) Flush() {
	x.setWriteDeadline(time.Now().Add(stallTimeout))
	defer x.setWriteDeadline(time.Time{})

	_ = http.NewResponseController(x.ResponseWriter).Flush() // the next write fails too
}

func (x *exchange) setWriteDeadline(t time.Time) {
	_ = http.NewResponseController(x.ResponseWriter).SetWriteDeadline(t) // fails only on a closed connection
}

// timedBody is a request body whose reads fail after stallTimeout.
type timedBody struct {
	io.ReadCloser
	multiplexed bool        // a deadline resets the stream even between reads
	broken      atomic.Bool // a read has failed
	ended       atomic.Bool // it has been read to its end
	stalled     *time.Timer // runs during a multiplexed read

	mu      sync.Mutex
	control *http.ResponseController // nil once detached; a transport may read after the handler has returned
}

func (b *timedBody) Read(p []byte) (int, error) {
	read := b.readWithDeadline
	if b.multiplexed {
		read = b.readWithTimer
	}

	n, err := read(p)
	if err == io.EOF {
		b.ended.Store(true)
	}
	if err != nil && err != io.EOF && err != http.ErrBodyReadAfterClose {
		b.broken.Store(true)
	}
	return n, err
}

// hasEnded reports whether nothing is left to read. b may be nil.
func (b *timedBody) hasEnded() bool { return b == nil || b.ended.Load() }

func (b *timedBody) readWithDeadline(p []byte) (int, error) {
	b.setDeadline(time.Now().Add(stallTimeout))
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		b.setDeadline(time.Time{})
	}
	return n, err
}

// readWithTimer sets a deadline only once it has passed, since each change wakes the goroutine of HTTP/2's connection.
func (b *timedBody) readWithTimer(p []byte) (int, error) {
	if b.stalled == nil {
		b.stalled = time.AfterFunc(stallTimeout, func() { b.setDeadline(time.Unix(1, 0)) })
	} else {
		b.stalled.Reset(stallTimeout)
	}
	defer b.stalled.Stop()

	return b.ReadCloser.Read(p)
}

func (b *timedBody) setDeadline(t time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.control != nil {
		_ = b.control.SetReadDeadline(t) // fails only on a closed connection
	}
}

func (b *timedBody) detach() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.control = nil
}

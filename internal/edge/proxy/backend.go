package proxy

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// unreachableTimeout is how long a task's kernel may leave packets unacknowledged before its node counts as lost.
	// It allows for one lost SYN.
	unreachableTimeout = 2500 * time.Millisecond
	// suspectPeriod is how long a task is avoided after a failed connection.
	suspectPeriod = 5 * time.Second
	// maxIdleConns and backendIdleTimeout limit the unused connections to one task.
	maxIdleConns       = 128
	backendIdleTimeout = time.Minute
	// maxResponseHeaderBytes limits the headers of a task's response.
	maxResponseHeaderBytes = 1 << 20
)

// keepAlive detects a node that is lost while its task works on a request. Count, which makes a minute, applies only
// without [setAckTimeout].
var keepAlive = net.KeepAliveConfig{
	Enable:   true,
	Idle:     5 * time.Second,
	Interval: 2 * time.Second,
	Count:    28,
}

var errNotConnected = errors.New("no connection to the task")

type backendKey struct {
	service string
	addr    netip.AddrPort
	scheme  string
	check   string // the encoded health check, if any
}

// backend holds the connections to one port of one task.
type backend struct {
	key       backendKey
	addr      string
	scheme    string
	id        string // the value of a sticky cookie, the same on every node
	transport *http.Transport
	upgrades  *http.Transport       // always HTTP/1.1
	tally     atomic.Pointer[tally] // that of the task's version

	simulatedDial Dialer // nil for TCP

	openRequests atomic.Int64 // see [exchange.occupyBackend]

	connected  atomic.Bool               // a connection has succeeded at some time
	failedAt   atomic.Pointer[time.Time] // nil unless the last connection failed
	unhealthy  atomic.Pointer[string]    // why the last health check failed, or nil
	stopChecks func()                    // nil without a health check

	mu     sync.Mutex
	idle   []*directConn // the most recently used is last
	closed bool
}

func newBackend(key backendKey) *backend {
	sum := sha256.Sum256([]byte(key.service + " " + key.addr.String()))
	b := &backend{
		key:    key,
		addr:   key.addr.String(),
		scheme: key.scheme,
		id:     hex.EncodeToString(sum[:8]),
	}
	b.transport = b.newTransport(key.scheme)
	b.upgrades = b.newTransport("http")
	return b
}

func (b *backend) newTransport(scheme string) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(scheme != "h2c")
	protocols.SetHTTP2(scheme == "https")
	protocols.SetUnencryptedHTTP2(scheme == "h2c")

	return &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return b.dial(ctx) },
		// No certificate names a mesh address. The swarm's records identify the task.
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true},
		TLSHandshakeTimeout:    headerTimeout,
		Protocols:              protocols,
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdleConns,
		IdleConnTimeout:        backendIdleTimeout,
		ExpectContinueTimeout:  time.Second,
		MaxResponseHeaderBytes: maxResponseHeaderBytes,
	}
}

func (b *backend) dial(ctx context.Context) (net.Conn, error) {
	conn, err := b.connect(ctx)
	if err != nil {
		if ctx.Err() == nil {
			b.failedAt.Store(new(time.Now()))
		}
		return nil, fmt.Errorf("%w: %w", errNotConnected, err)
	}

	b.connected.Store(true)
	b.failedAt.Store(nil)
	return conn, nil
}

func (b *backend) connect(ctx context.Context) (net.Conn, error) {
	if b.simulatedDial != nil {
		return b.simulatedDial(ctx, b.key.addr)
	}

	dialer := net.Dialer{Timeout: unreachableTimeout, KeepAliveConfig: keepAlive}
	conn, err := dialer.DialContext(ctx, "tcp", b.addr)
	if err == nil {
		setAckTimeout(conn, stallTimeout)
	}
	return conn, err
}

func (b *backend) suspect() bool {
	at := b.failedAt.Load()
	return at != nil && time.Since(*at) < suspectPeriod
}

// roundTrip sends r to the task. It leaves r intact and an unread body open, for another attempt.
func (b *backend) roundTrip(r *http.Request) (*http.Response, error) {
	if x, ok := r.Context().Value(exchangeKey{}).(*exchange); ok {
		x.occupyBackend(b)
	}

	resp, err := b.chooseAndSend(r)
	noteAttempt(r, b, resp, err)
	return resp, err
}

// chooseAndSend sends r by the kind of connection that suits it.
func (b *backend) chooseAndSend(r *http.Request) (*http.Response, error) {
	isUpgrade := r.Header["Upgrade"] != nil
	if b.scheme == "http" && !isUpgrade && isDirect(r) && b.simulatedDial == nil {
		return b.roundTripDirect(r)
	}

	out := new(*r)
	out.URL = new(*r.URL)
	out.URL.Host = b.addr
	out.URL.Scheme = "http"
	if b.scheme == "https" {
		out.URL.Scheme = "https"
	}
	if r.Body != nil {
		out.Body = &attemptBody{ReadCloser: r.Body}
	}

	if isUpgrade {
		return b.upgrades.RoundTrip(out)
	}
	return b.transport.RoundTrip(out)
}

// close closes each connection as soon as it is unused.
func (b *backend) close() {
	if b.stopChecks != nil {
		b.stopChecks()
	}

	b.transport.CloseIdleConnections()
	b.upgrades.CloseIdleConnections()

	b.mu.Lock()
	defer b.mu.Unlock()

	for _, c := range b.idle {
		c.close()
	}
	b.idle = nil
	b.closed = true
}

// attemptBody is a request body that stays open for the next attempt unless this one has read from it.
type attemptBody struct {
	io.ReadCloser
	started atomic.Bool
}

func (b *attemptBody) Read(p []byte) (int, error) {
	b.started.Store(true)
	return b.ReadCloser.Read(p)
}

func (b *attemptBody) Close() error {
	if !b.started.Load() {
		return nil
	}
	return b.ReadCloser.Close()
}

package link

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/lib/httpbody"
)

// Limits for unauthenticated clients. Many hosts behind one NAT may join at once.
const (
	joinTimeout        = 15 * time.Second
	maxJoinConnAge     = time.Minute
	maxJoinHeaderBytes = 8 << 10
	maxJoinBodyBytes   = 64 << 10

	joinRate      = 100 // requests a second, in total
	joinBurst     = 500
	joinHostRate  = 5 // failed requests a second from one address
	joinHostBurst = 50

	// maxHosts is how many client addresses the rate limiter tracks.
	maxHosts = 10_000

	// The limits of a connLimiter, in total and for one address.
	maxConns     = 1024
	maxHostConns = 128
)

// joinServer serves nodes that have no certificate yet.
type joinServer struct {
	conns chan net.Conn
	open  *connLimiter
	srv   *http.Server
}

func newJoinServer(h http.Handler, log *slog.Logger) *joinServer {
	if h == nil {
		h = http.NotFoundHandler()
	}

	return &joinServer{
		conns: make(chan net.Conn),
		open:  newConnLimiter(),
		srv: &http.Server{
			Handler:        newJoinLimiter(http.MaxBytesHandler(h, maxJoinBodyBytes)),
			ReadTimeout:    joinTimeout,
			WriteTimeout:   joinTimeout,
			IdleTimeout:    joinTimeout,
			MaxHeaderBytes: maxJoinHeaderBytes,
			ErrorLog:       slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		},
	}
}

// run serves until ctx is done, and then closes the connections.
func (j *joinServer) run(ctx context.Context) {
	_ = j.srv.Serve(&connListener{j.conns, ctx}) // fails only because ctx is done
	_ = j.srv.Close()
}

// serveConn hands a connection to the HTTP server.
func (j *joinServer) serveConn(ctx context.Context, c net.Conn) error {
	host := hostOf(c.RemoteAddr().String())
	if !j.open.acquire(host) {
		return errors.New("too many connections without a certificate")
	}

	conn := &joinConn{
		Conn:    c,
		expiry:  time.AfterFunc(maxJoinConnAge, func() { _ = c.Close() }),
		release: sync.OnceFunc(func() { j.open.release(host) }),
	}
	select {
	case j.conns <- conn:
		return nil
	case <-ctx.Done():
		return errors.Join(context.Cause(ctx), conn.Close())
	}
}

// joinConn holds a slot of the limiter until it is closed. It also hides the *tls.Conn, which net/http would drop for
// its unknown ALPN protocol.
type joinConn struct {
	net.Conn
	expiry  *time.Timer
	release func()
}

func (c *joinConn) Close() error {
	c.expiry.Stop()
	c.release()
	return c.Conn.Close()
}

// connListener is a net.Listener fed by a channel.
type connListener struct {
	conns <-chan net.Conn
	ctx   context.Context
}

func (l *connListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l *connListener) Close() error   { return nil }
func (l *connListener) Addr() net.Addr { return advertisedAddr("join") }

// joinLimiter limits the rate of all requests, and of each address's failed ones, with status 429.
type joinLimiter struct {
	next  http.Handler
	total *rate.Limiter

	mu    sync.Mutex
	hosts map[string]*hostLimit
}

type hostLimit struct {
	rate     *rate.Limiter
	lastSeen time.Time
}

func newJoinLimiter(next http.Handler) *joinLimiter {
	return &joinLimiter{next: next, total: rate.NewLimiter(joinRate, joinBurst), hosts: map[string]*hostLimit{}}
}

func (l *joinLimiter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	host := hostOf(r.RemoteAddr)

	// Count the request as failed until it succeeds. Otherwise one address could use up the total limit with guessed
	// tokens, or exceed its own limit with parallel requests.
	own := l.limiterFor(host, time.Now())
	if !own.Allow() {
		refuseJoin(w, "from "+host)
		return
	}

	refund := func() { own.AllowN(time.Now(), -1) }
	if !l.total.Allow() {
		refund()
		refuseJoin(w, "at this manager")
		return
	}

	l.next.ServeHTTP(&joinWriter{ResponseWriter: w, joined: refund}, r)
}

// TooManyJoins begins the text of a refusal by the rate limits. Such a request has had no effect.
const TooManyJoins = "too many requests to join"

func refuseJoin(w http.ResponseWriter, where string) {
	w.Header().Set("Retry-After", "1")
	httpbody.WriteError(w, http.StatusTooManyRequests, TooManyJoins+" "+where+": try again in a second")
}

// joinWriter calls joined if the response's status is 200.
type joinWriter struct {
	http.ResponseWriter
	joined func()
	begun  bool
}

func (w *joinWriter) WriteHeader(code int) {
	if !w.begun && code == http.StatusOK {
		w.joined()
	}

	w.begun = true
	w.ResponseWriter.WriteHeader(code)
}

func (w *joinWriter) Write(p []byte) (int, error) {
	if !w.begun {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(p)
}

func (l *joinLimiter) limiterFor(host string, now time.Time) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()

	h := l.hosts[host]
	if h == nil {
		l.evictLocked(now)
		h = &hostLimit{rate: rate.NewLimiter(joinHostRate, joinHostBurst)}
		l.hosts[host] = h
	}

	h.lastSeen = now
	return h.rate
}

// evictLocked makes room in a full table. It drops the addresses idle for a minute, or all if there are none.
func (l *joinLimiter) evictLocked(now time.Time) {
	if len(l.hosts) < maxHosts {
		return
	}

	for k, h := range l.hosts {
		if now.Sub(h.lastSeen) > time.Minute {
			delete(l.hosts, k)
		}
	}

	if len(l.hosts) >= maxHosts {
		clear(l.hosts)
	}
}

// connLimiter limits unauthenticated connections. Handshakes and join connections have one each, so that the latter
// cannot keep members out.
type connLimiter struct {
	mu    sync.Mutex
	total int
	hosts map[string]int
}

func newConnLimiter() *connLimiter { return &connLimiter{hosts: map[string]int{}} }

func (l *connLimiter) acquire(host string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.total >= maxConns || l.hosts[host] >= maxHostConns {
		return false
	}

	l.total++
	l.hosts[host]++
	return true
}

func (l *connLimiter) release(host string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.total--
	l.hosts[host]--
	if l.hosts[host] <= 0 {
		delete(l.hosts, host)
	}
}

func hostOf(addr string) string {
	h, _, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	return h
}

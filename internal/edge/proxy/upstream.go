package proxy

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"log"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/httpbody"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// maxAttempts limits how many tasks one request is tried on.
	maxAttempts = 4
	// maxRetries and maxRetryPause limit what the middleware retry adds to that.
	maxRetries    = 30
	maxRetryPause = 10 * time.Second
	// defaultFlushInterval is how long the general path holds back a part of a response, as in Traefik.
	defaultFlushInterval = 100 * time.Millisecond
	// errorLogInterval is how often a route logs a failed request at most.
	errorLogInterval = 10 * time.Second
	copyBufferBytes  = 32 << 10
)

var (
	errNoTasks   = errors.New("the service has no running, healthy task")
	errQueueFull = fmt.Errorf("%w, and %d requests wait for one already", errNoTasks, maxQueued)
)

// quietLog discards what net/http logs about misbehaving clients, with which anyone could fill the disk.
var quietLog = log.New(io.Discard, "", 0)

// upstream is an [http.RoundTripper] that balances requests over tasks.
type upstream struct {
	spec     httproute.Upstream
	check    string // see backendKey
	backends atomic.Pointer[[]*backend]
	trials   atomic.Pointer[trials]
	turn     atomic.Uint64
	queue    requestQueue
	sleepers atomic.Pointer[[]*sleeper] // nil unless one of its services may sleep

	// These are set by the route's middlewares.
	retry          httproute.Retry
	responseLimits []*httproute.Buffering
}

func newUpstream(spec httproute.Upstream) *upstream {
	u := &upstream{spec: spec}
	if spec.HealthCheck != nil {
		check, _ := json.Marshal(spec.HealthCheck) // plain data
		u.check = string(check)
	}
	return u
}

// backendKeys yields the upstream's backends in c.
func (u *upstream) backendKeys(c *httproute.Config) iter.Seq[backendKey] {
	return func(yield func(backendKey) bool) {
		for _, service := range u.spec.Services {
			if c.Services[service].Sleep.IsAsleep {
				continue
			}

			for _, addr := range c.Backends[service] {
				port := u.spec.PortFor(c.ExposedPorts[addr])
				if !yield(backendKey{service, netip.AddrPortFrom(addr, port), u.spec.Scheme, u.check}) {
					return
				}
			}
		}
	}
}

func (u *upstream) newBackend(key backendKey) *backend {
	b := newBackend(key)
	if u.spec.HealthCheck != nil {
		b.startChecks(newHealthChecker(key, u.spec.HealthCheck))
	}
	return b
}

func (u *upstream) handler(onError errorHandler) http.Handler {
	if len(u.spec.Services) == 0 {
		return http.NotFoundHandler()
	}

	general := &httputil.ReverseProxy{
		Rewrite:        u.rewrite,
		ModifyResponse: respellUpgradeResponse,
		FlushInterval:  cmp.Or(time.Duration(u.spec.FlushInterval), defaultFlushInterval),
		Transport:      u,
		BufferPool:     &copyBuffers,
		ErrorHandler:   onError,
		ErrorLog:       quietLog,
	}
	isPlain := u.spec.Scheme == "http"
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if sleepers := u.sleepers.Load(); sleepers != nil {
			defer countUse(*sleepers)()
		}

		// The request waits before its body is read, so that the body takes no memory meanwhile.
		if err := u.awaitTask(r); err != nil {
			onError(w, r, err)
			return
		}

		if isPlain && isSimple(r) {
			u.forwardSimple(w, r, onError)
			return
		}
		general.ServeHTTP(w, r)
	})
}

// rewrite restores what ReverseProxy removes as untrusted. The headers are the edge's own by now.
func (u *upstream) rewrite(r *httputil.ProxyRequest) {
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values := r.In.Header[name]; values != nil {
			r.Out.Header[name] = values
		}
	}

	if r.Out.Header["Upgrade"] != nil {
		moveWebSocketHeaders(r.Out.Header, r.Out.Header)
	}

	httpbody.KeepEnd(r.Out)
	r.Out.URL.RawQuery = r.In.URL.RawQuery
	if u.spec.ReplaceHost {
		r.Out.Host = ""
	}
	if u.spec.Scheme != "http" {
		exchangeOf(r.In).allowIdleBody() // it may be a gRPC stream
	}
}

// moveWebSocketHeaders gives headers the spelling of RFC 6455, which net/http has changed and some programs insist on.
func moveWebSocketHeaders(to, from http.Header) {
	for name, values := range from {
		if rest, ok := strings.CutPrefix(name, "Sec-Websocket-"); ok {
			delete(from, name)
			to["Sec-WebSocket-"+rest] = values
		}
	}
}

// respellUpgradeResponse sets the headers past ReverseProxy, which would change their spelling back.
func respellUpgradeResponse(resp *http.Response) error {
	if resp.StatusCode == http.StatusSwitchingProtocols {
		moveWebSocketHeaders(exchangeOf(resp.Request).Header(), resp.Header)
	}
	return nil
}

// RoundTrip sends r to a task. While none accepts a connection, it tries again as the middleware retry asks. Such a
// request's body is unread, so nothing needs to be kept for that.
func (u *upstream) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := u.tryTasks(r, true)
	if err == errNoTasks && len(*u.backends.Load()) == 0 { // a gap may have begun since the request has arrived
		err = u.awaitTask(r)
		if err == nil {
			resp, err = u.tryTasks(r, true)
		}
	}

	retries := min(u.retry.Attempts-1, maxRetries)
	for i := 0; i < retries && errors.Is(err, errNotConnected); i++ {
		first := min(time.Duration(u.retry.InitialInterval), maxRetryPause/2)
		if wait.Sleep(r.Context(), first+first*time.Duration(i)/time.Duration(retries)) != nil {
			break
		}
		resp, err = u.tryTasks(r, false)
	}
	if err != nil {
		return nil, err
	}

	for _, spec := range u.responseLimits {
		if err := limitResponse(spec, r, resp); err != nil {
			resp.Body.Close()
			return nil, err
		}
	}

	return resp, nil
}

// tryTasks sends r to a task. It tries another if the first cannot have acted on it: because no connection was
// established, or because the request is safe and got no response. first is false for a retry.
func (u *upstream) tryTasks(r *http.Request, first bool) (*http.Response, error) {
	preferred := ""
	if u.spec.Sticky != nil {
		if cookie, err := r.Cookie(u.spec.Sticky.Name); err == nil {
			preferred = cookie.Value
		}
	}

	tried := make([]*backend, 0, maxAttempts)
	lastErr := errNoTasks
	for len(tried) < maxAttempts {
		b := u.pick(preferred, tried)
		if b == nil {
			break
		}

		var inTrial *judged
		if b.id != preferred {
			b, inTrial = u.applyTrial(r, b, first && len(tried) == 0, tried)
		}

		resp, err := b.attempt(r, inTrial)
		if err == nil {
			if u.spec.Sticky != nil && b.id != preferred {
				resp.Header.Add("Set-Cookie", stickyCookie(u.spec.Sticky, b.id))
			}
			return resp, nil
		}

		if lifetime, _ := lifetimeOf(r); lifetime.Err() != nil || !errors.Is(err, errNotConnected) && !isRepeatable(r) {
			return nil, err
		}

		tried = append(tried, b)
		lastErr = err
	}

	return nil, lastErr
}

func isSafe(method string) bool { return method == http.MethodGet || method == http.MethodHead }

func isRepeatable(r *http.Request) bool { return r.Body == nil && isSafe(r.Method) }

// pick returns the preferred backend or the next in turn. Backends that failed recently come last. It returns nil if
// all were tried or are unhealthy.
func (u *upstream) pick(preferred string, tried []*backend) *backend {
	all := *u.backends.Load()
	if preferred != "" && len(tried) == 0 {
		for _, b := range all {
			if b.id == preferred && !b.suspect() && b.unhealthy.Load() == nil {
				return b
			}
		}
	}

	return pickInTurn(all, u.turn.Add(1), tried)
}

func pickInTurn(all []*backend, turn uint64, tried []*backend) (fallback *backend) {
	for i := range uint64(len(all)) {
		b := all[(turn+i)%uint64(len(all))]
		if slices.Contains(tried, b) || b.unhealthy.Load() != nil {
			continue
		}
		if !b.suspect() {
			return b
		}

		fallback = b
	}

	return fallback
}

// unreachable reports whether some tasks have refused their last connection, and none has accepted it.
func (u *upstream) unreachable() bool {
	all := *u.backends.Load()
	failed := func(b *backend) bool { return b.failedAt.Load() != nil }
	works := func(b *backend) bool { return b.connected.Load() && !failed(b) }
	return slices.ContainsFunc(all, failed) && !slices.ContainsFunc(all, works)
}

var sameSiteModes = map[string]http.SameSite{
	"none":   http.SameSiteNoneMode,
	"lax":    http.SameSiteLaxMode,
	"strict": http.SameSiteStrictMode,
}

func stickyCookie(spec *httproute.Cookie, value string) string {
	cookie := http.Cookie{
		Name:     spec.Name,
		Value:    value,
		Path:     cmp.Or(spec.Path, "/"),
		Domain:   spec.Domain,
		MaxAge:   spec.MaxAge,
		Secure:   spec.Secure,
		HttpOnly: spec.HTTPOnly,
		SameSite: sameSiteModes[spec.SameSite],
	}
	return cookie.String()
}

// errorHandler responds to a request that got no response from its task.
type errorHandler func(http.ResponseWriter, *http.Request, error)

func newErrorHandler(logger *slog.Logger) errorHandler {
	sometimes := &rate.Sometimes{Interval: errorLogInterval}
	return func(w http.ResponseWriter, r *http.Request, err error) {
		if errors.Is(err, errNoTasks) {
			if m, isPlanned := exchangeOf(r).findPlannedOutage(); isPlanned {
				exchangeOf(r).respondInMaintenance(w, m)
				return
			}
		}
		if r.Context().Err() == nil && err != errWaking {
			sometimes.Do(func() { logger.Warn("the edge cannot forward a request", "error", err) })
		}

		switch {
		case err == errWaking:
			respondWaking(w, r)
		case err == errCannotWake:
			respondCannotWake(w, r)
		case errors.Is(err, errNoTasks):
			exchangeOf(r).err = err
			if err == errQueueFull {
				w.Header().Set("Retry-After", retryAfter)
			}
			respond(w, http.StatusServiceUnavailable)
		case errors.Is(err, errRequestTooLarge):
			respond(w, http.StatusRequestEntityTooLarge)
		case errors.Is(err, errResponseTooLarge):
			respond(w, http.StatusInternalServerError)
		default:
			respond(w, http.StatusBadGateway)
		}
	}
}

// bufferPool implements [httputil.BufferPool].
type bufferPool struct{ pool sync.Pool }

var copyBuffers = bufferPool{sync.Pool{New: func() any { return new([copyBufferBytes]byte) }}}

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*[copyBufferBytes]byte)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*[copyBufferBytes]byte)(b)) }

// Package proxy serves an [httproute.Config] over HTTP/1.1, HTTP/2 and HTTP/3. It runs in the program shoal-edge.
//
// It owns the connections to clients and tasks, and keeps nothing beyond a request. That passes server.go (sockets and
// TLS), request.go (what the client may claim), path.go (how its path is read), proxy.go (routing), the middlewares,
// upstream.go (which task) and backend.go (connections to it). healthcheck.go finds the tasks to leave out, and shed.go
// chooses which clients to drop when memory or connections run out. count.go counts each request, in the memory
// that tally.go keeps. canary.go draws between a service's canaries and its old tasks. log.go gives each request
// an ID, and a line in the access log. busy.go tells which removed tasks still have open requests, and queue.go lets
// requests wait for a service's next task. On a route that has them, access.go checks the team's sign-in (signin.go,
// signout.go, origin.go) and the stack's maintenance (maintenance.go) before the middlewares. credentials.go keeps
// tokens and forged identities from the tasks.
//
// # The direct path
//
// There are two ways from upstream.go to a task. The general one is the standard library's: ReverseProxy and
// [http.Transport]. A request with a common method, no upgrade and at most a short body of known length, which nearly
// all are, takes the direct path:
//
//   - forward.go stands in for ReverseProxy, without copying the request.
//   - message.go reads the body whole, and turns the request into bytes.
//   - direct.go stands in for the Transport, if the task speaks HTTP/1.1 without TLS. It is a small client with a pool
//     of connections, on which the request's own goroutine writes and reads.
//
// The path exists for its cost. The Transport hands each request to two more goroutines, and waking them takes a third
// of the proxy's CPU time. It can be small because such a request is whole before its first byte is sent. Clients must
// not be able to tell the two ways apart, which a test compares: change one, and change the other.
//
// socket.go serves the same end. It makes the reads and writes of every client's TCP connection, whichever way its
// requests take, and those of direct.go, as raw system calls. Only it and tally.go use unsafe.
package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/accesslog"
	"shoal.dev/shoal/internal/edge/visitors"
)

// Proxy routes requests to tasks. It is safe for concurrent use.
type Proxy struct {
	log       *slog.Logger
	table     atomic.Pointer[table]
	conns     connSet
	memory    memoryGuard
	bodies    bodySpace
	tallies   tallies
	accessLog *accesslog.Buffer
	retiring  atomic.Bool // responses ask clients to reconnect
	hasQUIC   atomic.Bool // responses advertise HTTP/3

	trafficNews chan struct{} // capacity 1
	dial        Dialer        // nil for TCP

	plainCalls, secureCalls *previewListener

	visits      visitSet
	spentCodes  codeSet
	visitorWait time.Duration

	configureMu sync.Mutex
	removed     map[*backend]string // the task IDs of former backends with open requests; guarded by configureMu
}

// table is an immutable, compiled Config.
type table struct {
	config   *httproute.Config
	routes   []*route
	byHost   map[string][]int // indexes of the routes that match only certain hosts, ascending
	anyHost  []int            // indexes of the others
	backends map[backendKey]*backend
	retired  []*upstream         // of earlier tables, while requests wait at them
	sleepers map[string]*sleeper // by service ID
	crowds   map[trialKey]*visitors.Crowd
	keyPairs map[httproute.KeyPair]keyPairLoader
	replaced chan struct{} // closed when a newer table serves
}

// route is a compiled Route. It is reused while its spec is unchanged, so that rate limits keep their counts.
type route struct {
	spec      httproute.Route
	rule      httproute.Rule
	handler   http.Handler
	upstreams []*upstream           // the route's own, then those of its middlewares
	tally     atomic.Pointer[tally] // for the requests that try no task
}

// New returns a proxy without routes.
func New(log *slog.Logger) *Proxy {
	p := &Proxy{log: log, bodies: newBodySpace(), accessLog: accesslog.NewBuffer()}
	p.trafficNews = make(chan struct{}, 1)
	p.plainCalls, p.secureCalls = newPreviewListener(), newPreviewListener()
	p.removed = map[*backend]string{}
	p.visitorWait = defaultVisitorWait
	p.table.Store(&table{config: &httproute.Config{}, replaced: make(chan struct{})})
	return p
}

// Dialer connects to a task.
type Dialer func(ctx context.Context, addr netip.AddrPort) (net.Conn, error)

// NewSimulated returns a proxy that reaches its tasks by dial. It passes on no request bodies, which only the
// direct path over TCP sends.
func NewSimulated(log *slog.Logger, dial Dialer) *Proxy {
	p := New(log)
	p.dial = dial
	return p
}

// Configure makes new requests use c. Requests in flight continue. After an error, the old configuration stays.
func (p *Proxy) Configure(c *httproute.Config) error {
	p.configureMu.Lock()
	defer p.configureMu.Unlock()

	old := p.table.Load()
	t := &table{config: c, keyPairs: keyPairLoaders(c, old), replaced: make(chan struct{})}
	if err := t.compileRoutes(old, p.log); err != nil {
		return err
	}

	t.assignCrowds(old.crowds)
	t.assignSleepers(old.sleepers, p.trafficNews)
	t.assignBackends(old.backends, p.dial)
	p.tallies.assignTallies(t)
	p.table.Store(t)
	close(old.replaced)
	t.confirmSleepers()

	for key, b := range old.backends {
		if t.backends[key] != nil {
			continue
		}

		b.close()
		if task, isKnown := old.config.Tasks[key.addr.Addr()]; isKnown && b.openRequests.Load() > 0 {
			p.removed[b] = task.ID
		}
	}

	t.adoptQueues(old)
	p.visits.endIf(func(v *visit) bool { return !t.allows(v) })
	return nil
}

// compileRoutes sets the routes of t, and compiles only those that old does not have.
func (t *table) compileRoutes(old *table, log *slog.Logger) error {
	if t.config.SharesRoutes(old.config) {
		t.routes, t.byHost, t.anyHost = old.routes, old.byHost, old.anyHost
		return nil
	}

	reusable := map[string]*route{}
	for _, r := range old.routes {
		reusable[r.spec.Name] = r
	}

	t.byHost = map[string][]int{}
	for _, spec := range t.config.Routes {
		r := reusable[spec.Name]
		if r == nil || !reflect.DeepEqual(r.spec, spec) {
			r = &route{spec: spec}
			if err := r.compile(log); err != nil {
				return fmt.Errorf("route %q: %w", spec.Name, err)
			}
		}

		t.addRoute(r)
	}

	return nil
}

func (r *route) compile(log *slog.Logger) (err error) {
	r.rule, err = httproute.ParseRule(r.spec.Rule)
	if err != nil {
		return err
	}

	if r.spec.IsBlocked() {
		r.handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			respond(w, http.StatusServiceUnavailable)
		})
		return nil
	}

	onError := newErrorHandler(log.With("route", r.spec.Name))
	r.handler = r.addUpstream(r.spec.Upstream).handler(onError)
	for i, m := range slices.Backward(r.spec.Middlewares) {
		if i == 0 && m.BasicAuth != nil && r.spec.Preview.CookieKey != "" {
			r.handler = newPreviewLogin(r.spec.Preview, m.BasicAuth, r.handler)
			continue
		}

		r.handler, err = r.wrap(m, r.handler, onError)
		if err != nil {
			return err
		}
	}

	if r.hasAccess() {
		r.handler = checkAccess(&r.spec, r.handler)
	}
	return nil
}

func (r *route) addUpstream(spec httproute.Upstream) *upstream {
	u := newUpstream(spec)
	r.upstreams = append(r.upstreams, u)
	return u
}

// wrap returns a handler that applies m before next. What concerns the task's side, it leaves to the route's upstream.
func (r *route) wrap(m httproute.Middleware, next http.Handler, onError errorHandler) (http.Handler, error) {
	switch {
	case m.AddPrefix != nil:
		return addPrefix(m.AddPrefix, next), nil
	case m.BasicAuth != nil:
		return basicAuth(m.BasicAuth, next), nil
	case m.Buffering != nil:
		if m.Buffering.MaxResponseBodyBytes > 0 {
			r.upstreams[0].responseLimits = append(r.upstreams[0].responseLimits, m.Buffering)
		}
		return bufferRequest(m.Buffering, next), nil
	case m.Compress != nil:
		return compress(m.Compress, next)
	case m.ForwardAuth != nil:
		return r.forwardAuth(m.ForwardAuth, next, onError)
	case m.Headers != nil:
		return setHeaders(m.Headers, next), nil
	case m.IPAllowList != nil:
		return allowClients(m.IPAllowList, next), nil
	case m.RateLimit != nil:
		return limitRate(m.RateLimit, next), nil
	case m.RedirectRegex != nil:
		return redirectRegex(m.RedirectRegex, next)
	case m.RedirectScheme != nil:
		return redirectScheme(m.RedirectScheme, next), nil
	case m.ReplacePathRegex != nil:
		return replacePath(m.ReplacePathRegex, next)
	case m.Retry != nil:
		r.upstreams[0].retry = *m.Retry
		return next, nil
	case m.StripPrefix != nil:
		return stripPrefix(m.StripPrefix, next), nil
	}

	return nil, errors.New("unknown middleware: upgrade shoal-edge")
}

func (t *table) addRoute(r *route) {
	i := len(t.routes)
	t.routes = append(t.routes, r)
	if !r.rule.OnlyHosts || slices.ContainsFunc(r.rule.Hosts, httproute.IsWildcard) {
		t.anyHost = append(t.anyHost, i)
		return
	}

	for _, host := range r.rule.Hosts {
		t.byHost[host] = append(t.byHost[host], i)
	}
}

// assignBackends gives each upstream its current tasks. Those in old keep their connections.
func (t *table) assignBackends(old map[backendKey]*backend, dial Dialer) {
	var list []*backend
	t.backends = make(map[backendKey]*backend, len(old))
	for _, r := range t.routes {
		for _, u := range r.upstreams {
			list = list[:0]
			for key := range u.backendKeys(t.config) {
				b := cmp.Or(t.backends[key], old[key])
				if b == nil {
					b = u.newBackend(key)
					b.simulatedDial = dial
				}

				t.backends[key] = b
				list = append(list, b)
			}

			u.assignTrials(t)
			u.setBackends(list, t.config)
		}
	}
}

// Health lists the routes whose tasks accept no connections, or fail their health check.
func (p *Proxy) Health() httproute.Health {
	h := httproute.Health{Unhealthy: map[string]string{}}
	for _, r := range p.table.Load().routes {
		if len(r.upstreams) == 0 {
			continue
		}

		if r.upstreams[0].unreachable() {
			h.Unreachable = append(h.Unreachable, r.spec.Name)
		}
		for _, b := range *r.upstreams[0].backends.Load() {
			if reason := b.unhealthy.Load(); reason != nil {
				h.Unhealthy[r.spec.Name] = *reason
			}
		}
	}
	return h
}

// ServeHTTP implements [http.Handler].
func (p *Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor > 1 {
		growStack(0)
	}

	caller := ""
	if c, ok := r.Context().Value(trackedConnKey{}).(*trackedConn); ok {
		caller = c.preview
		c.requests.Add(1)
		defer c.requests.Add(-1)
	}

	x, r := p.newExchange(w, r)
	defer x.finish()

	x.caller = caller
	x.serve(r)
	x.awaitUpload()
	x.returned = true
}

// serve responds to r. It panics with [http.ErrAbortHandler] to break a response off.
func (x *exchange) serve(r *http.Request) {
	x.identify(r.Header)
	x.sentPath = sentPath(r.URL)
	if !x.sanitize(r, x.table.config.TrustedProxies) {
		x.noteRefused(r)
		respond(x, http.StatusBadRequest)
		return
	}

	r.Header[requestIDHeader] = x.id[:]
	x.loginCookies, x.token = takeLoginCookies(r.Header), takeToken(r.Header)
	if text, ok := x.table.wellKnown(&x.request); ok {
		_, _ = io.WriteString(x, text)
		return
	}

	if x.table.config.Console != "" && x.request.Path == httproute.SignInPath && x.caller == "" {
		x.serveSignIn(r)
		return
	}
	if route := x.findSignOutRoute(); route != nil {
		x.serveSignOut(r, route)
		return
	}

	x.route = x.table.choose(x, &x.request)
	if x.caller != "" && x.route != nil && x.route.spec.Preview.Stack != x.caller {
		x.route = nil // a preview's task reaches no other site this way
	}

	switch {
	case !x.restoreEmptySegments(r.URL, x.sentPath):
		respond(x, http.StatusBadRequest)
	case x.route == nil:
		respond(x, http.StatusNotFound)
	case x.isAmbiguous(r.URL):
		respond(x, http.StatusBadRequest)
	case !x.secure && !x.route.spec.HTTP:
		redirect(x, r, x.urlWithScheme("https", 0), true)
	default:
		if x.route.rule.NamesClients {
			x.markAdmittedByAddress()
		}
		x.route.handler.ServeHTTP(x, r)
	}
}

// choose returns the route for r, or nil. It may be one for the scheme that the client did not use.
//
// A route serves HTTP, HTTPS or both, so r is matched twice: own is the first route for the client's scheme, and other
// the first for the opposite one. A rank is a route's place in the order of precedence, and the lower one comes first.
// Normally own wins. other does in two cases:
//
//   - No route has the client's scheme, and the connection is plain: http://a.example finds the route that serves only
//     https://a.example, and the caller redirects there.
//   - other comes first and guards what own leaves open: /admin has a login over HTTPS only, and / serves the same
//     service over HTTP too. Then http://a.example/admin must not get past the login by the route for /.
func (t *table) choose(x *exchange, r *httproute.Request) *route {
	own, ownRank := t.match(r, x.secure)
	other, otherRank := t.match(r, !x.secure)
	switch {
	case own == nil && !x.hasTLS: // the client is redirected, or a trusted proxy ended TLS
		return other
	case own != nil && otherRank < ownRank && other.spec.Protects(&own.spec):
		return other
	}
	return own
}

// wellKnown returns the response to a probe or challenge. Other challenges pass, since a task may have ordered them.
func (t *table) wellKnown(r *httproute.Request) (string, bool) {
	if r.Path == httproute.ProbePath || r.Path == httproute.ChallengeProbePath {
		return t.config.Token, true
	}
	if token, ok := strings.CutPrefix(r.Path, httproute.ChallengePath); ok {
		challenge := t.config.Challenges[r.Host]
		return challenge.Response, token != "" && token == challenge.Token
	}
	return "", false
}

// match returns the first route that matches and its index, or nil and the number of routes.
func (t *table) match(r *httproute.Request, secure bool) (*route, int) {
	var found *route
	limit := len(t.routes)
	for _, candidates := range [][]int{t.byHost[r.Host], t.anyHost} {
		for _, i := range candidates {
			route := t.routes[i]
			if i < limit && (secure && route.spec.HTTPS || !secure && route.spec.HTTP) && route.rule.Match(r) {
				found, limit = route, i
				break
			}
		}
	}
	return found, limit
}

// respond sends an error. It gives no cause, because the client may be anyone.
func respond(w http.ResponseWriter, status int) {
	http.Error(w, fmt.Sprint(status, " ", http.StatusText(status)), status)
}

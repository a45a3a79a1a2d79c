package proxy

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// startCountingEdge returns an edge whose task has the version "a". Its path is the status with which it responds.
func startCountingEdge(t *testing.T, middlewares ...httproute.Middleware) *testEdge {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		status, err := strconv.Atoi(r.URL.Path[1:])
		switch {
		case r.URL.Path == "/echo":
			echo(w, r)
		case err != nil:
			panic(http.ErrAbortHandler)
		case status == http.StatusSwitchingProtocols:
			conn, _, _ := http.NewResponseController(w).Hijack()
			fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
			conn.Close()
		default:
			w.WriteHeader(status)
		}
	}, middlewares...)

	e.config.Services = map[string]httproute.Service{"web": {ID: "s"}}
	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {Version: "a"}}
	e.apply()
	return e
}

// wantCounts checks each version's classes of status, its failed attempts and its number of latencies.
func wantCounts(t *testing.T, p *Proxy, want ...string) {
	t.Helper()
	var got []string
	for _, c := range p.Counts().Tallies {
		got = append(got, fmt.Sprintf("%s %v %d %d", c.Version, c.Statuses, c.Failed, c.Latency.Total()))
	}
	if strings.Join(got, ", ") != strings.Join(want, ", ") {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestCountsByStatusAndVersion(t *testing.T) {
	e := startCountingEdge(t)
	for _, request := range []string{"GET /200", "POST /204", "GET /302", "GET /404", "PUT /500", "GET /999"} {
		e.expect(request)
	}
	e.expect("POST /crash", " 502 ")
	wantCounts(t, e.Proxy, "a [0 2 1 1 3] 1 7")

	// The address goes to a task of another version, and then to none.
	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {Version: "b"}}
	e.apply()
	request := must(http.NewRequest(http.MethodGet, "http://"+e.plain+"/101", nil))
	request.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"x"}}
	must(http.DefaultClient.Do(request)).Body.Close()
	e.config.Backends = map[string][]netip.Addr{"web": nil}
	e.apply()
	e.expect("GET /200", " 503 ")
	wantCounts(t, e.Proxy, " [0 0 0 0 1] 0 1", "a [0 2 1 1 3] 1 7", "b [1 0 0 0 0] 0 1")
}

func TestRetryIsNoError(t *testing.T) {
	e := startCountingEdge(t)
	refusing := netip.MustParseAddr("127.0.0.2")
	e.config.Backends = map[string][]netip.Addr{"web": {loopback, refusing}}
	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {Version: "a"}, refusing: {Version: "b"}}
	e.apply()

	e.expect("GET /200", " 200 ")
	e.expect("GET /200", " 200 ")
	wantCounts(t, e.Proxy, "a [0 2 0 0 0] 0 2", "b [0 0 0 0 0] 1 0")
}

func TestClientsCauseNoErrors(t *testing.T) {
	e := startCountingEdge(t)
	gone, leave := context.WithCancel(t.Context())
	leave()
	e.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(gone, http.MethodGet, "/200", nil))
	e.sendRaw("POST /echo HTTP/1.1\nHost: a.test\nTransfer-Encoding: chunked\n\n1\na\nno length\n")

	for _, c := range e.Counts().Tallies {
		if c.Errors() != 0 || c.Failed != 0 {
			t.Errorf("got %+v, want no errors", c)
		}
	}
}

func TestRefusalOfLoginIsNotTheServers(t *testing.T) {
	e := startCountingEdge(t)
	route := e.config.Routes[0]
	address := fmt.Sprintf("http://login:%d/401", route.Upstream.Port)
	route.Middlewares = []httproute.Middleware{{ForwardAuth: &httproute.ForwardAuth{Address: address,
		Service: "login"}}}
	e.config.Routes = []httproute.Route{route}
	e.config.Backends = map[string][]netip.Addr{"web": {loopback}, "login": {loopback}}
	e.config.Services = map[string]httproute.Service{"web": {ID: "s"}, "login": {ID: "l"}}
	e.apply()

	e.expect("GET /200", " 401 ")
	wantCounts(t, e.Proxy, " [0 0 0 1 0] 0 1")
}

func TestEdgesCountInOneFile(t *testing.T) {
	config := startCountingEdge(t).config
	path := filepath.Join(t.TempDir(), "counts")
	start := func() *Proxy {
		p := New(slog.New(slog.DiscardHandler))
		must(0, p.KeepCountsIn(path))
		must(0, p.Configure(&config))
		return p
	}
	get := func(p *Proxy) { p.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/200", nil)) }

	old := start()
	get(old)
	id := old.Counts().Tallies[0].ID
	successor := start()
	get(successor)
	get(old)

	wantCounts(t, successor, "a [0 3 0 0 0] 0 3")
	if got := successor.Counts().Tallies[0].ID; got != id {
		t.Errorf("the ID changed from %d to %d", id, got)
	}
}

func TestUnusedTalliesAreFreed(t *testing.T) {
	var ts tallies
	now := time.Now()
	old, kept := ts.get("s", "a"), ts.get("s", "b")
	old.add(http.StatusOK, 0)
	id := old.id.Load()

	for _, after := range []time.Duration{0, tallyRetention - 1, tallyRetention} {
		ts.retire(map[*tally]bool{kept: true}, now.Add(after))
		if got, want := len(ts.read(nil, now)) == 1, after < tallyRetention; got != want {
			t.Errorf("reported after %s: %v, want %v", after, got, want)
		}
	}

	if next := ts.get("s", "c"); next != old || next.id.Load() == id || next.counts.Total() != 0 {
		t.Errorf("the next version got %+v, want the old place, cleared", next)
	}
}

func countOnce(b *backend, r *http.Request, x *exchange) {
	x.outcome = outcome{start: time.Now()}
	noteAttempt(r, b, &http.Response{}, nil)
	x.count(http.StatusOK)
}

func newCountedRequest() (*backend, *http.Request, *exchange) {
	p, b := New(slog.New(slog.DiscardHandler)), &backend{}
	b.tally.Store(p.tallies.get("s", "a"))
	x, r := p.newExchange(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
	return b, r, x
}

func TestCountingAllocatesNothing(t *testing.T) {
	b, r, x := newCountedRequest()
	if n := testing.AllocsPerRun(10, func() { countOnce(b, r, x) }); n != 0 {
		t.Errorf("got %g allocations, want 0", n)
	}
}

func BenchmarkCounting(bench *testing.B) {
	b, r, x := newCountedRequest()
	for bench.Loop() {
		countOnce(b, r, x)
	}
}

package proxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/httproute"
)

func (e *testEdge) beginGap() {
	e.config.Backends = nil
	e.config.Services = map[string]httproute.Service{"web": {Gap: gap.Gap{Start: 1, Length: time.Hour}}}
	e.apply()
}

func (e *testEdge) endGap() {
	e.config.Backends, e.config.Services = map[string][]netip.Addr{"web": {loopback}}, nil
	e.apply()
}

// awaitQueued waits until so many requests wait at an upstream.
func awaitQueued(t *testing.T, u *upstream, want int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; runtime.Gosched() {
		u.queue.mu.Lock()
		got := u.queue.waiting
		u.queue.mu.Unlock()

		if got == want {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %d waiting requests, want %d", got, want)
		}
	}
}

func (e *testEdge) firstUpstream() *upstream { return e.table.Load().routes[0].upstreams[0] }

const post = "POST / HTTP/1.1\nHost: a.test\nConnection: close\nContent-Length: 4\n\nbody"

func TestRequestsWaitThroughAGap(t *testing.T) {
	for name, meanwhile := range map[string]func(*testEdge){
		"the route stays":   func(*testEdge) {},
		"the route changes": func(e *testEdge) { e.config.Routes[0].Rule = "Host(`a.test`)"; e.apply() },
	} {
		t.Run(name, func(t *testing.T) {
			e := startEdge(t, func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
			e.beginGap()

			var clients sync.WaitGroup
			clients.Go(func() { e.expect("GET /", "200 OK") })
			clients.Go(func() { checkText(t, "POST", e.sendRaw(post), "200 OK", "body") })
			awaitQueued(t, e.firstUpstream(), 2)

			meanwhile(e)
			e.endGap()
			clients.Wait()
		})
	}
}

func TestAClientThatLeavesTheQueueReachesNoTask(t *testing.T) {
	var requests atomic.Int32
	e := startEdge(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	e.beginGap()

	for _, request := range []string{"GET / HTTP/1.1\nHost: a.test\n\n", post} {
		conn := must(net.Dial("tcp", e.plain))
		must(io.WriteString(conn, request))
		awaitQueued(t, e.firstUpstream(), 1)
		conn.Close()
		awaitQueued(t, e.firstUpstream(), 0)
	}

	e.endGap()
	e.expect("GET /", "200 OK")
	if got := requests.Load(); got != 1 {
		t.Errorf("got %d requests at the task, want only the last", got)
	}
}

func TestTheQueueHasABoundAndADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(slog.New(slog.DiscardHandler))
		c := &httproute.Config{
			Routes: []httproute.Route{{
				Name:     "web",
				Rule:     "PathPrefix(`/`)",
				HTTP:     true,
				Upstream: httproute.Upstream{Services: []string{"web"}, Port: 80, Scheme: "http"},
			}},
			Services: map[string]httproute.Service{"web": {Gap: gap.Gap{Start: 1, Length: 30 * time.Second}}},
		}
		if err := p.Configure(c); err != nil {
			t.Fatal(err)
		}

		var toldToRetry, refused atomic.Int32
		request := func() {
			w := httptest.NewRecorder()
			p.ServeHTTP(w, httptest.NewRequestWithContext(context.Background(), http.MethodGet, "/", nil))
			if w.Code == http.StatusServiceUnavailable {
				refused.Add(1)
			}
			if w.Header().Get("Retry-After") != "" {
				toldToRetry.Add(1)
			}
		}
		check := func(when string, wantRefused int32) {
			synctest.Wait()
			if refused.Load() != wantRefused || toldToRetry.Load() != 10 {
				t.Errorf("%s: got %d refusals, %d with Retry-After; want %d and 10",
					when, refused.Load(), toldToRetry.Load(), wantRefused)
			}
		}

		for range maxQueued + 10 {
			go request()
		}
		time.Sleep(29 * time.Second)
		check("after 29 s", 10)
		time.Sleep(time.Second)
		check("after 30 s", maxQueued+10)

		// The same gap does not begin anew with another configuration.
		if err := p.Configure(new(*c)); err != nil {
			t.Fatal(err)
		}
		go request()
		check("after its end", maxQueued+11)
	})
}

// TestTenThousandRequestsInAGap holds the edge to the bound that docs/guides/rolling-updates.md states.
func TestTenThousandRequestsInAGap(t *testing.T) {
	const requests, maxBytes = 10_000, 100 << 20
	if testing.Short() {
		t.Skip("opens 10,000 connections")
	}

	e := startEdge(t, func(http.ResponseWriter, *http.Request) {})
	other := e.config.Routes[0]
	other.Name, other.Rule, other.Upstream.Services = "other", "Path(`/other`)", []string{"other"}
	e.config.Routes[0].Rule = "Path(`/`)"
	e.config.Routes = append(e.config.Routes, other)
	e.beginGap()
	e.config.Backends = map[string][]netip.Addr{"other": {loopback}}
	e.apply()

	measure := func() uint64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return stats.HeapInuse + stats.StackInuse
	}
	before := measure()

	for range maxQueued {
		conn := must(net.Dial("tcp", e.plain))
		defer conn.Close()
		must(io.WriteString(conn, "GET / HTTP/1.1\nHost: a.test\n\n"))
	}
	awaitQueued(t, e.firstUpstream(), maxQueued)
	for range requests - maxQueued {
		e.expect("GET /", "503", "Retry-After: 5")
	}
	e.expect("GET /other", "200 OK")

	used := measure() - before
	t.Logf("%d waiting requests take %d MiB", maxQueued, used>>20)
	if used > maxBytes {
		t.Errorf("got %d MiB, want at most %d", used>>20, maxBytes>>20)
	}
}

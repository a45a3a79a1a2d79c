package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/usage"
)

var canaryAddr = netip.MustParseAddr("127.0.0.2")

// startTrial returns an edge with one old task and one canary. With a nil handler, the canary refuses connections.
func startTrial(t *testing.T, share float64, canary http.HandlerFunc, edit func(*httproute.Route)) *testEdge {
	e := startEdge(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "from old") })

	listener, err := net.Listen("tcp", netip.AddrPortFrom(canaryAddr, 0).String())
	if err != nil {
		t.Skip("this system has one loopback address:", err)
	}
	task := &httptest.Server{Listener: listener, Config: &http.Server{Handler: canary}}
	task.Start()
	t.Cleanup(task.Close)
	if canary == nil {
		task.Close()
	}

	route := e.config.Routes[0]
	route.Upstream.PreferExposed = true
	if edit != nil {
		edit(&route)
	}

	e.config.Routes = []httproute.Route{route}
	e.config.Backends = map[string][]netip.Addr{"web": {loopback, canaryAddr}}
	e.config.ExposedPorts = map[netip.Addr]uint16{canaryAddr: netip.MustParseAddrPort(listener.Addr().String()).Port()}
	e.config.Services = map[string]httproute.Service{"web": {ID: "web"}}
	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {Version: "old"}, canaryAddr: {Version: "new"}}
	e.config.Canaries = map[string]httproute.Canaries{"web": {Share: share, Addrs: []netip.Addr{canaryAddr}}}
	e.apply()
	return e
}

func answerAsCanary(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "from canary") }

func answerGRPC(prefix, status string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(prefix+"Grpc-Status", status)
		flush(w)
	}
}

// drawn returns the drawn requests of the backend with the address.
func (e *testEdge) drawn(addr netip.Addr) (drawn usage.Drawn) {
	for _, tally := range e.Counts().Tallies {
		if tally.Version == e.config.Tasks[addr].Version {
			drawn = tally.Drawn
		}
	}
	drawn.Latency = usage.Latency{}
	return drawn
}

// countFromCanary sends n requests, and returns how many the canary has answered.
func (e *testEdge) countFromCanary(n int) (count uint64) {
	for range n {
		w := httptest.NewRecorder()
		e.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
		if strings.Contains(w.Body.String(), "from canary") {
			count++
		}
	}
	return count
}

func TestCanariesGetTheirShare(t *testing.T) {
	e := startTrial(t, 0.1, answerAsCanary, nil)
	got := e.countFromCanary(1000)
	if got < 40 || got > 170 { // over six standard deviations
		t.Errorf("the canary got %d of 1000 requests, want about 100", got)
	}
	if canary, old := e.drawn(canaryAddr), e.drawn(loopback); canary.Requests != got || old.Requests != 1000-got {
		t.Errorf("counted %+v and %+v, want %d for the canary", canary, old, got)
	}

	e.config.Canaries = nil
	e.apply()
	if promoted := e.countFromCanary(10); promoted != 5 || e.drawn(canaryAddr).Requests != got {
		t.Errorf("once promoted, it got %d of 10 requests, and counted %+v", promoted, e.drawn(canaryAddr))
	}
}

func TestOnlyTheFirstAttemptCountsAgainstACanary(t *testing.T) {
	for name, c := range map[string]struct {
		canary http.HandlerFunc
		client string
		want   usage.Drawn
	}{
		"good":            {answerAsCanary, "from canary", usage.Drawn{Requests: 5}},
		"404":             {http.NotFound, " 404 ", usage.Drawn{Requests: 5, Refusals: 5}},
		"gRPC, OK":        {answerGRPC(http.TrailerPrefix, "0"), " 200 ", usage.Drawn{Requests: 5}},
		"gRPC, NOT_FOUND": {answerGRPC("", "5"), " 200 ", usage.Drawn{Requests: 5, Refusals: 5}},
		"gRPC, INTERNAL":  {answerGRPC("", "13"), " 200 ", usage.Drawn{Requests: 5, Errors: 5}},
		"gRPC, late":      {answerGRPC(http.TrailerPrefix, "13"), " 200 ", usage.Drawn{Requests: 5, Errors: 5}},
		"500": {
			func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) },
			" 500 ", usage.Drawn{Requests: 5, Errors: 5},
		},
		"hangs up": {
			func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
			"from old", usage.Drawn{Requests: 5, Errors: 5},
		},
		// It is dialed once. The other requests find it suspect, and still count.
		"refuses": {nil, "from old", usage.Drawn{Requests: 5, Errors: 5, Unreached: 5}},
	} {
		t.Run(name, func(t *testing.T) {
			e := startTrial(t, 1, c.canary, nil)
			for range 5 {
				e.expect("GET /", c.client)
			}
			if canary, old := e.drawn(canaryAddr), e.drawn(loopback); canary != c.want || old.Requests != 0 {
				t.Errorf("counted %+v and %+v, want %+v and nothing", canary, old, c.want)
			}
		})
	}
}

func TestACanaryThatFailsTheEdgesCheckFailsItsRequests(t *testing.T) {
	e := startTrial(t, 1, answerAsCanary, nil)
	for key, b := range e.table.Load().backends {
		if key.addr.Addr() == canaryAddr {
			b.unhealthy.Store(new("status 500"))
		}
	}

	e.expect("GET /", "from old")
	if got, want := e.drawn(canaryAddr), (usage.Drawn{Requests: 1, Errors: 1, Unreached: 1}); got != want {
		t.Errorf("counted %+v, want %+v", got, want)
	}
}

func TestARetryIsNotDrawn(t *testing.T) {
	e := startTrial(t, 1, nil, func(r *httproute.Route) {
		r.Upstream.Port = closedPort(t) // the old task refuses too
		r.Middlewares = []httproute.Middleware{{Retry: &httproute.Retry{Attempts: 3}}}
	})

	e.expect("GET /", " 502 ")
	if canary, old := e.drawn(canaryAddr), e.drawn(loopback); canary.Requests != 1 || old.Requests != 0 {
		t.Errorf("counted %+v and %+v, want one request of the canary", canary, old)
	}
}

func TestARequestThatFollowsACookieIsNotDrawn(t *testing.T) {
	e := startTrial(t, 0, answerAsCanary, func(r *httproute.Route) { r.Upstream.Sticky = &httproute.Cookie{Name: "s"} })
	cookie := regexp.MustCompile(`s=\w+`).FindString(e.expect("GET /", "from old"))

	e.config.Canaries = map[string]httproute.Canaries{"web": {Share: 1, Addrs: []netip.Addr{canaryAddr}}}
	e.apply()
	e.expect("GET /\nCookie: "+cookie, "from old")
	e.expect("GET /\nCookie: s=gone", "from canary", "Set-Cookie")
	if canary, old := e.drawn(canaryAddr), e.drawn(loopback); canary.Requests != 1 || old.Requests != 1 {
		t.Errorf("counted %+v and %+v, want one request each", canary, old)
	}
}

func TestOnlyATaskThatBreaksOffHasFailed(t *testing.T) {
	e := startTrial(t, 1, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, "half")
		flush(w)
		if r.URL.Path == "/stream" {
			<-r.Context().Done()
		}
		panic(http.ErrAbortHandler)
	}, nil)

	for want, path := range []string{"/stream", "/broken"} {
		front := httptest.NewServer(e)
		if resp, err := front.Client().Get(front.URL + path); err == nil {
			if path == "/broken" {
				_, _ = io.Copy(io.Discard, resp.Body)
			}
			resp.Body.Close()
		}

		front.Close() // waits for the handler
		if got := e.drawn(canaryAddr); got.Errors != uint64(want) {
			t.Errorf("%s: counted %+v, want %d errors", path, got, want)
		}
	}
}

func TestAVisitorStaysOnOneSideOfOneTrial(t *testing.T) {
	e := startTrial(t, 1, answerAsCanary, nil)
	cookie := regexp.MustCompile(trialCookie + `[^;]+`).FindString(e.expect("GET /", "from canary"))

	e.config.Canaries = map[string]httproute.Canaries{"web": {Share: 0, Addrs: []netip.Addr{canaryAddr}}}
	e.apply()
	e.expect("GET /\nCookie: "+cookie, "from canary")

	e.config.Tasks = map[netip.Addr]httproute.Task{loopback: {Version: "old"}, canaryAddr: {Version: "newer"}}
	e.apply()
	e.expect("GET /\nCookie: "+cookie, "from old", "Set-Cookie")
}

func TestAnAssetComesFromTheSideThatHasIt(t *testing.T) {
	e := startTrial(t, 1, http.NotFound, nil)
	response := e.expect("GET /app-1.js", "from old")
	if got := e.drawn(canaryAddr); got != (usage.Drawn{Requests: 1}) || strings.Contains(response, "Set-Cookie") {
		t.Errorf("counted %+v and got %q, want no refusal and no cookie", got, response)
	}
}

func TestACanaryServesWhenNoOldTaskCan(t *testing.T) {
	e := startTrial(t, 0, answerAsCanary, func(r *httproute.Route) { r.Upstream.Port = closedPort(t) })
	e.expect("GET /", "from canary")
	e.expect("GET /", "from canary")
	if canary, old := e.drawn(canaryAddr), e.drawn(loopback); canary.Requests != 0 || old.Unreached != 2 {
		t.Errorf("counted %+v and %+v, want two errors of the old task", canary, old)
	}
}

// closedPort returns a port of loopback on which nothing listens.
func closedPort(t *testing.T) uint16 {
	t.Helper()
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	return netip.MustParseAddrPort(listener.Addr().String()).Port()
}

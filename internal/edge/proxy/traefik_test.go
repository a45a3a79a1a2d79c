package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func (e *testEdge) trustLoopback() {
	e.config.TrustedProxies = []netip.Prefix{netip.PrefixFrom(loopback, 32)}
	e.apply()
}

func TestAWebSocketBehindAnotherProxy(t *testing.T) {
	task := must(net.Listen("tcp", "127.0.0.1:0"))
	defer task.Close()
	go func() { // net/http would change the headers' case
		for conn, err := task.Accept(); err == nil; conn, err = task.Accept() {
			head := ""
			for lines := bufio.NewScanner(conn); lines.Scan() && lines.Text() != ""; {
				head += "> " + lines.Text() + "\n"
			}
			io.WriteString(conn, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"+
				"Sec-WebSocket-Accept: a\r\n\r\n"+head)
			conn.Close()
		}
	}()

	e := startEdge(t, echo, wrappers...)
	e.config.Routes[0].HTTP = false
	e.config.Routes[0].Upstream.Port = netip.MustParseAddrPort(task.Addr().String()).Port()
	e.trustLoopback()

	const upgrade = "GET /\nConnection: Upgrade\nUpgrade: websocket\nSec-WebSocket-Key: k\nX-Forwarded-Proto: "
	for _, proto := range []string{"https", "wss", "https, https", "WSS,http"} {
		e.expect(upgrade+proto, " 101 ", "> Sec-WebSocket-Key: k\n", "\nSec-WebSocket-Accept: a\n", "!Websocket-")
	}
	for _, proto := range []string{"ws", "http, https"} {
		e.expect(upgrade+proto, "301 Moved")
	}
}

func TestHTTP2WithoutTLSAndHTTP10WithIt(t *testing.T) {
	e := startEdge(t, echo)
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	defer transport.CloseIdleConnections()

	resp := must((&http.Client{Transport: transport}).Get("http://" + e.plain))
	defer resp.Body.Close()
	checkText(t, "h2c", resp.Proto+string(must(io.ReadAll(resp.Body))), "HTTP/2.0", "Proto: http\n")

	conn := must(tls.Dial("tcp", e.secure, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.0"}}))
	defer conn.Close()
	io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
	checkText(t, "HTTP/1.0", string(must(io.ReadAll(conn))), "200 OK")
}

func TestPartsOfASlowResponseArriveBeforeItsEnd(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "5000")
		io.WriteString(w, "part\n")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}, wrappers...)

	e.eachVersion(func(_ int, c *http.Client, base string) {
		for _, method := range []string{http.MethodGet, http.MethodDelete} {
			resp := must(c.Do(must(http.NewRequest(method, base, nil))))
			checkText(t, method, must(bufio.NewReader(resp.Body).ReadString('\n')), "part")
			resp.Body.Close()
		}
	})
}

func TestCompressKeepsWhatMustNotChange(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Etag", `"1"`)
		w.Header().Set("Cache-Control", r.FormValue("cache"))
		w.Header()["Content-Encoding"] = r.Form["encoding"]
		http.ServeContent(w, r, "a.txt", time.Time{}, strings.NewReader(strings.Repeat("x", 9000)))
	}, httproute.Middleware{Compress: &httproute.Compress{}})

	const gzip = "\nAccept-Encoding: gzip"
	e.expect("GET /"+gzip, "Encoding: gzip", `Etag: W/"1"`)
	e.expect("GET /"+gzip+"\nIf-None-Match: W/\"1\"", "304 Not")
	for _, request := range []string{
		"GET /?cache=public,no-transform" + gzip, "GET /\nCache-Control: no-transform" + gzip,
		"GET /?cache=no-transform", "GET /\nRange: bytes=0-2000,4000-6000" + gzip, "GET /?encoding=br" + gzip,
	} {
		e.expect(request, "!gzip", "!Gzip", `Etag: "1"`, "xxxxxxxx")
	}
}

func TestBufferingOfRequests(t *testing.T) {
	var calls atomic.Int32
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		echo(w, r)
	}, httproute.Middleware{Buffering: &httproute.Buffering{MaxRequestBodyBytes: 10, MemRequestBodyBytes: 4}})

	post := func(body string, want ...string) {
		t.Helper()
		const head = "POST / HTTP/1.1\nHost: a.test\nConnection: close\n"
		checkText(t, body, e.sendRaw(head+body), want...)
	}
	const chunked = "Transfer-Encoding: chunked\n\n3\nabc\n"

	post("Content-Length: 11\n\n0123456789a", "413 Request")
	post(chunked+"8\n01234567\n0\n\n", "413 Request")
	if calls.Load() != 0 {
		t.Error("a request that is too large reached the task")
	}

	post("Content-Length: 10\n\n0123456789", "> Content-Length: 10\n", "0123456789")
	post(chunked+"0\n\n", "> Content-Length: 3\n", "abc")
	post(chunked+"7\n0123456\n0\n\n", "> Content-Length: 10\n", "abc0123456")
	if !e.bodies.memory.TryAcquire(maxHeldInMemory) || !e.bodies.disk.TryAcquire(maxHeldOnDisk()) {
		t.Error("finished requests still hold room")
	}

	// All room is taken.
	post(chunked+"7\n0123456\n0\n\n", "!> Content-Length", "abc0123456")
	post(chunked+"8\n01234567\n0\n\n", "413 Request")
}

func TestAHeldBodyStaysWithinItsRoomAndKeepsItsOrder(t *testing.T) {
	for _, dir := range []string{t.TempDir(), "/nonexistent"} {
		space := bodySpace{semaphore.NewWeighted(3), semaphore.NewWeighted(4), dir}
		h := &heldBody{space: space, maxMemory: 9, useDisk: true}
		var parts []io.Reader
		for _, part := range []string{"ab", "cd", "e", "fg", "h"} {
			parts = append(parts, strings.NewReader(part))
		}

		whole, size, err := h.read(io.MultiReader(parts...))
		if got := string(must(io.ReadAll(whole))); got != "abcdefgh" || size != -1 || err != nil || len(h.memory) != 2 {
			t.Errorf("%s: %q of size %d with %q in memory, %v", dir, got, size, h.memory, err)
		}
		h.release()
	}
}

func TestBufferingLimitsResponses(t *testing.T) {
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/chunked" {
			w.(http.Flusher).Flush()
		}
		io.WriteString(w, r.URL.RawQuery)
	}, httproute.Middleware{Buffering: &httproute.Buffering{MaxResponseBodyBytes: 4}})

	for _, request := range []string{"GET /", "GET /chunked", "PUT /", "PUT /chunked"} {
		e.expect(request+"?fits", "200 OK", "fits")
		e.expect(request+"?large", "500 Internal", "!large")
	}
}

func TestRetryRepeatsOnlyWhatNoTaskHasSeen(t *testing.T) {
	port := startTask(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/crash" {
			panic(http.ErrAbortHandler)
		}
		echo(w, r)
	})

	for _, tt := range []struct {
		path            string
		refusals, dials int32
		ok              bool
	}{{"/", 2, 3, true}, {"/", 3, 3, false}, {"/crash", 0, 1, false}} {
		var dials atomic.Int32
		b := newBackend(backendKey{addr: netip.AddrPortFrom(loopback, port), scheme: "http"})
		b.transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			if dials.Add(1) <= tt.refusals {
				return nil, errNotConnected
			}
			return b.dial(ctx)
		}

		u := &upstream{retry: httproute.Retry{Attempts: 3}}
		u.backends.Store(&[]*backend{b})
		req := must(http.NewRequest(http.MethodPost, "http://a.test"+tt.path, strings.NewReader("payload")))
		resp, err := u.RoundTrip(req)
		if (err == nil) != tt.ok || dials.Load() != tt.dials {
			t.Errorf("%+v: %d connections, %v", tt, dials.Load(), err)
		}
		if err == nil {
			checkText(t, "retried", string(must(io.ReadAll(resp.Body))), "payload")
			resp.Body.Close()
		}
		b.close()
	}
}

func TestIPStrategy(t *testing.T) {
	subnets := func(text string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(text)} }
	const request = "GET /\nX-Forwarded-For: 2001:db8::1, 192.0.2.1\nX-Forwarded-For: 10.0.0.1"
	for _, tt := range []struct {
		strategy      httproute.IPStrategy
		allowed, want string
	}{
		{httproute.IPStrategy{Depth: 2}, "192.0.2.1/32", "200 OK"},
		{httproute.IPStrategy{Depth: 1}, "192.0.2.1/32", "403"},
		{httproute.IPStrategy{Depth: 4}, "0.0.0.0/0", "403"},
		{httproute.IPStrategy{Depth: 3, IPv6Subnet: 64}, "2001:db8::/128", "200 OK"},
		{httproute.IPStrategy{ExcludedIPs: subnets("10.0.0.0/8")}, "192.0.2.1/32", "200 OK"},
	} {
		list := &httproute.IPAllowList{SourceRange: subnets(tt.allowed), IPStrategy: &tt.strategy}
		e := startEdge(t, echo, httproute.Middleware{IPAllowList: list})
		e.expect(request, "403 Forbidden") // the sender is not trusted
		e.trustLoopback()
		e.expect(request, tt.want)
	}

	source := &httproute.SourceCriterion{IPStrategy: &httproute.IPStrategy{Depth: 2}}
	limit := &httproute.RateLimit{Average: 1, Period: time.Hour, SourceCriterion: source}
	e := startEdge(t, echo, httproute.Middleware{RateLimit: limit})
	e.trustLoopback()
	e.expect(request, "200 OK")
	e.expect(request+"1", "429 Too")
	e.expect("GET /\nX-Forwarded-For: 192.0.2.2, 10.0.0.1", "200 OK")
}

func TestOnlyTheNamedCookiesOfAnApprovalReachTheClient(t *testing.T) {
	setCookies := func(cookies ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.Header()["Set-Cookie"] = cookies }
	}

	port := startTask(t, setCookies("session=new; Secure", "inner=1"))
	e := startEdge(t, setCookies("session=task", "cart=1"), httproute.Middleware{ForwardAuth: &httproute.ForwardAuth{
		Address:                  fmt.Sprint("http://127.0.0.1:", port),
		AddAuthCookiesToResponse: []string{"session"},
	}})
	e.expect("GET /", "Set-Cookie: session=new; Secure\n", "Set-Cookie: cart=1\n", "!=task", "!inner")
}

func TestHealthChecks(t *testing.T) {
	var strayed atomic.Bool
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { strayed.Store(true) }))
	defer other.Close()

	port := startTask(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/moved":
			http.Redirect(w, r, r.FormValue("to"), http.StatusFound)
		case r.URL.Path != "/ok" && r.Method+r.Host+r.Header.Get("X-Key") != "HEADa.test1":
			http.NotFound(w, r)
		}
	})

	status, server, listener := health.NewServer(), grpc.NewServer(), must(net.Listen("tcp", "127.0.0.1:0"))
	healthpb.RegisterHealthServer(server, status)
	go server.Serve(listener)
	defer server.Stop()
	grpcPort := netip.MustParseAddrPort(listener.Addr().String()).Port()

	check := func(spec httproute.HealthCheck, want error) {
		t.Helper()
		spec.Timeout = time.Minute
		checker := newHealthChecker(backendKey{addr: netip.AddrPortFrom(loopback, port), scheme: "http"}, &spec)
		defer checker.target.close()
		if err := checker.check(t.Context()); fmt.Sprint(err) != fmt.Sprint(want) || strayed.Load() {
			t.Errorf("%+v: %v, want %v; left the task: %v", spec, err, want, strayed.Load())
		}
	}

	check(httproute.HealthCheck{Path: "ok"}, nil)
	check(httproute.HealthCheck{Path: "/ok", Status: 204}, errors.New("status 200"))
	headers := map[string]string{"x-key": "1"}
	check(httproute.HealthCheck{Path: "/", Method: "HEAD", Hostname: "a.test", Headers: headers}, nil)
	check(httproute.HealthCheck{Path: "/moved?to=/gone"}, errors.New("status 404"))
	check(httproute.HealthCheck{Path: "/moved?to=/gone", FollowRedirects: new(false)}, nil)
	check(httproute.HealthCheck{Path: "/moved?to=" + other.URL}, nil)
	check(httproute.HealthCheck{Mode: "grpc", Port: grpcPort}, nil)
	status.SetServingStatus("", healthpb.HealthCheckResponse_NOT_SERVING)
	check(httproute.HealthCheck{Mode: "grpc", Port: grpcPort}, errors.New("the status is not SERVING"))
}

func TestAnUnhealthyTaskGetsNoRequests(t *testing.T) {
	checks := make(chan chan int)
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" {
			status := make(chan int)
			checks <- status
			w.WriteHeader(<-status)
		}
	})
	e.config.Routes[0].Upstream.HealthCheck = &httproute.HealthCheck{Path: "/health", Timeout: time.Minute}
	e.apply()

	e.expect("GET /", "200 OK")
	<-checks <- http.StatusInternalServerError
	second := <-checks // so the first has been recorded
	e.expect("GET /", "503 Service")
	checkText(t, "health", e.Health().Unhealthy["web"], "status 500")

	e.config.Routes[0].Upstream.HealthCheck = nil
	e.apply()
	second <- http.StatusOK
	e.expect("GET /", "200 OK")
}

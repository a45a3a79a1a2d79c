package proxy

import (
	"bufio"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestRouting(t *testing.T) {
	e := startEdge(t, echo)
	web := e.config.Routes[0].Upstream
	e.config.Challenges = map[string]httproute.Challenge{"a.test": {Token: "t", Response: "proof"}}
	e.config.Routes = []httproute.Route{
		{Name: "admin", Rule: "PathPrefix(`/admin`)", HTTP: true, Blocked: true},
		{Name: "a", Rule: "Host(`a.test`)", HTTP: true, Upstream: web},
		{Name: "b", Rule: "Host(`b.test`)", HTTPS: true, Upstream: web},
		{Name: "hidden", Rule: "Path(`/x`)", HTTP: true, Blocked: true},
	}
	e.apply()

	e.expect("GET /x?a;b=%zz", "> GET /x?a;b=%zz\n", "> Host: a.test\n", "!User-Agent", "!Accept-Encoding")
	e.expect("GET /a%2Fb//c/./d/", "> GET /a%2Fb/c/d/\n")
	e.expect("GET http://A.TEST.:80/", "200 OK")
	e.expect("GET http://c.test/", "404 Not")
	e.expect("POST http://b.test:80/p?q", "308 P", "Location: https://b.test/p?q\n")
	e.expect("GET "+httproute.ChallengePath+"t", "proof")
	e.expect("GET "+httproute.ChallengePath+"other", "> GET")
	e.expect("CONNECT a.test:80", "400 Bad")
	e.expect("GET /\nConnection: upgrade\nUpgrade: \xff", "400 Bad")
	e.expect("POST /\nTransfer-Encoding: chunked\nTrailer: a b\n\n0", "400 Bad")

	for _, path := range []string{"/admin", "//admin", "/x/../admin", "/%61dmin"} {
		e.expect("GET "+path, "503 Service")
	}
	for _, path := range []string{"/x/%2e%2e/admin", "/x%2F..%2Fadmin", "/x/..;/admin", "/x/..%5Cadmin"} {
		e.expect("GET "+path, "400 Bad")
	}
}

func TestRequestsThatATaskMayReadAsAnotherRouteAreRefused(t *testing.T) {
	e := startEdge(t, echo)
	web := e.config.Routes[0]
	e.config.Routes = []httproute.Route{
		{Name: "open", Rule: "PathPrefix(`/admin/open/`)", HTTP: true, Upstream: web.Upstream},
		{Name: "admin", Rule: "Host(`a.test`) && PathPrefix(`/admin/`)", HTTP: true, Blocked: true},
		web,
	}
	e.apply()

	for _, path := range []string{
		"/admin;x/", "/;x/admin/", `/admin\x`, "/%5Cadmin/", "/%2Fadmin/", "/admin/open%2fx",
	} {
		e.expect("GET "+path, "400 Bad")
	}
	for _, path := range []string{"/x;session=1", "/admin/open/a%2Fb", "/a%5Cb"} {
		e.expect("GET "+path, "> GET "+path+"\n")
	}
	for host, want := range map[string]string{
		"a.test:x": "400", "a.test:1:2": "400", "a.test,b": "400", "a.test..": "400", "[::1]:80": "200",
	} {
		checkText(t, host, e.sendRaw("GET /admin/ HTTP/1.0\nHost: "+host+"\n\n"), "HTTP/1.0 "+want)
	}
}

func TestTheOtherSchemeDoesNotAvoidALogin(t *testing.T) {
	e := startEdge(t, echo)
	web, login := e.config.Routes[0], []httproute.Middleware{{BasicAuth: &httproute.BasicAuth{}}}
	e.config.Routes = []httproute.Route{
		{Name: "plain", Rule: "Path(`/plain`)", HTTP: true, Middlewares: login, Upstream: web.Upstream},
		{Name: "secure", Rule: "Path(`/secure`)", HTTPS: true, Middlewares: login, Upstream: web.Upstream},
		{Name: "other service", Rule: "Path(`/other`)", HTTPS: true, Middlewares: login},
		{Name: "same rule", Rule: web.Rule, HTTPS: true, Middlewares: login, Upstream: web.Upstream},
		web,
	}
	e.apply()
	e.expect("GET /secure", "Location: https://a.test/secure\n")
	e.expect("GET /other", "200 OK")
	e.expect("GET /", "200 OK")

	e.config.Routes = []httproute.Route{e.config.Routes[0], web}
	e.apply()
	w := httptest.NewRecorder()
	e.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "https://a.test/plain", nil))
	checkText(t, "HTTPS", w.Body.String(), "401 Un")
}

func TestClientAddress(t *testing.T) {
	const claims = "GET /\nX-Forwarded-For: 192.0.2.1, 192.0.2.2\nX_Forwarded_For: 192.0.2.9\n" +
		"X-Real-IP: 192.0.2.9\nForwarded: for=192.0.2.9\nX-Forwarded-Proto: https"
	const proxied = "PROXY TCP6 2001:db8::7 2001:db8::1 1 80\n" +
		"GET / HTTP/1.0\nHost: a.test\nX-Forwarded-For: 192.0.2.9\n\n"

	e := startEdge(t, echo)
	e.expect(claims, "!192.0.2", "X-Forwarded-For: 127.0.0.1\n",
		`Forwarded: for=127.0.0.1;host="a.test";proto=http`+"\n")
	checkText(t, "untrusted PROXY", e.sendRaw(proxied), "400 Bad")

	e.config.TrustedProxies = []netip.Prefix{netip.PrefixFrom(loopback, 32)}
	e.apply()
	e.expect(claims, "!192.0.2.9", "X-Real-Ip: 192.0.2.2\n", "192.0.2.2, 127.0.0.1\n", "Proto: https\n", "Port: 443\n")
	e.expect(claims+"\nConnection: x-forwarded-for", "X-Real-Ip: 192.0.2.2\n")
	checkText(t, "trusted PROXY", e.sendRaw(proxied), "!192.0.2.9", `for="[2001:db8::7]"`)
}

func TestMalformedRequestsDoNotReachTheTask(t *testing.T) {
	e := startEdge(t, echo)
	const post, second = "POST / HTTP/1.1\nHost: a.test\n", "\n\n0\n\nGET /second HTTP/1.0\n\n"
	for headers, status := range map[string]string{
		"Content-Length: 29\nTransfer-Encoding: chunked": "200 OK",
		"Content-Length: 5\nContent-Length: 29":          "400 Bad",
		"Content-Length: +5":                             "400 Bad",
		"Transfer-Encoding : chunked":                    "400 Bad",
		"Transfer-Encoding: chunked, identity":           "501 Not",
		"Host: b.test":                                   "400 Bad",
		"X: " + strings.Repeat("x", maxHeaderBytes+4096): "431 Request",
	} {
		checkText(t, headers, e.sendRaw(post+headers+second), status, "!/second")
	}

	e.expect("GET /\nConnection: Upgrade\nUpgrade: h2c", "200 OK", "!Upgrade")
}

func TestARequestGoesToAnotherTask(t *testing.T) {
	e := startEdge(t, echo)
	closed := loopback.Next() // the task listens only on 127.0.0.1
	setBackends := func(addrs ...netip.Addr) {
		e.config.Backends = map[string][]netip.Addr{"web": addrs}
		e.apply()
	}

	setBackends(loopback, closed)
	for range 2 {
		checkText(t, "POST", e.sendRaw("POST / HTTP/1.0\nContent-Length: 7\n\npayload"), "payload")
	}
	if h := e.Health(); h.Unreachable != nil {
		t.Error(h)
	}

	setBackends(closed)
	e.expect("GET /", "502 Bad")
	if h := e.Health(); !slices.Equal(h.Unreachable, []string{"web"}) {
		t.Error(h)
	}

	setBackends()
	e.expect("GET /", "503 Service")
}

func TestTheExposedPortIsOnlyADefault(t *testing.T) {
	e := startEdge(t, echo)
	e.config.ExposedPorts = map[netip.Addr]uint16{loopback: startTask(t, http.NotFound)}
	for prefer, want := range map[bool]string{false: "200 OK", true: "404 page"} {
		e.config.Routes[0].Upstream.PreferExposed = prefer
		e.apply()
		e.expect("GET /", want)
	}
}

// addSecondTask makes the only task appear twice.
func (e *testEdge) addSecondTask() {
	e.config.Backends["twin"] = e.config.Backends["web"]
	e.config.Routes[0].Upstream.Services = []string{"web", "twin"}
	e.apply()
}

func TestOnlySafeRequestsAreRepeated(t *testing.T) {
	var calls atomic.Int32
	e := startEdge(t, func(http.ResponseWriter, *http.Request) {
		if calls.Add(1) == 1 {
			panic(http.ErrAbortHandler)
		}
	})
	e.addSecondTask()

	for request, want := range map[string]string{"GET /": "200 OK", "POST /": "502 Bad", "DELETE /": "502 Bad"} {
		calls.Store(0)
		e.expect(request, want)
	}
}

func TestStickyCookie(t *testing.T) {
	e := startEdge(t, echo)
	e.config.Routes[0].Upstream.Sticky = &httproute.Cookie{Name: "task", HTTPOnly: true}
	e.addSecondTask()

	cookie := regexp.MustCompile(`Cookie: task=\w+`)
	first := cookie.FindString(e.expect("GET /\nCookie: task=gone", "; Path=/; HttpOnly"))
	e.expect("GET /", "Set-Cookie", "!"+first)
	for range 3 {
		e.expect("GET /\n"+first, "200 OK", "!Set-Cookie")
	}
}

func TestConnectionsToTasksAreReusedOnlyWhenClean(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	var conns atomic.Int32
	e := startEdge(t, func(w http.ResponseWriter, r *http.Request) {
		conns.Add(1)
		conn, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()

		for ; err == nil; r, err = http.ReadRequest(bufio.NewReader(conn)) {
			surplus := map[string]string{"/surplus": "HTTP/1.1 408 Timeout\r\nContent-Length: 0\r\n\r\n"}
			io.WriteString(conn, "HTTP/1.1 103 Early Hints\r\n\r\n"+ok+surplus[r.URL.Path])
			if r.URL.Path == "/close" {
				return
			}
		}
	})

	for _, path := range []string{"/", "/", "/surplus", "/", "/close", "/"} {
		e.expect("GET "+path, "200 OK", "!Content-Type")
	}
	if conns.Load() != 3 {
		t.Errorf("%d connections, want 3", conns.Load())
	}
}

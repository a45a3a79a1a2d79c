package proxy

import (
	"io"
	"net"
	"regexp"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// startPreviewEdge serves the preview shop--a, with the login a:b.
func startPreviewEdge(t *testing.T) *testEdge {
	user := "a:" + string(must(bcrypt.GenerateFromPassword([]byte("b"), bcrypt.MinCost)))
	login := &httproute.BasicAuth{Users: []string{user}, RemoveHeader: true}
	e := startEdge(t, echo, httproute.Middleware{BasicAuth: login})
	e.config.Routes[0].Preview = httproute.Preview{Stack: "shop--a", HostSuffix: "-a.p.test", CookieKey: "key"}
	e.apply()
	return e
}

func TestPreviewLoginLeavesAuthorizationToTheTask(t *testing.T) {
	const password, bearer = "\nAuthorization: Basic YTpi", "\nAuthorization: Bearer t"
	e := startPreviewEdge(t)
	e.expect("GET /"+bearer, "401 Unauthorized", "!Set-Cookie")

	first := e.expect("GET /"+password, "200 OK", "Domain=p.test", "HttpOnly", "!> Authorization")
	withCookie := "GET /\nCookie: own=1; " + regexp.MustCompile(previewCookiePrefix+`[^;]+`).FindString(first)
	e.expect(withCookie+bearer, "> Authorization: Bearer t", "> Cookie: own=1\n", "Cache-Control: private")
	e.expect(withCookie+password, "200 OK", "!> Authorization")
	e.expect(withCookie+"0", "401 Unauthorized")

	route := &e.config.Routes[0]
	expired := httproute.Sign(newPreviewLogin(route.Preview, route.Middlewares[0].BasicAuth, nil).key, time.Unix(1, 0))
	e.expect("GET /\nCookie: shoal_preview_shop--a="+expired, "401 Unauthorized")

	const preflight = "OPTIONS /\nAccess-Control-Request-Method: PUT\nOrigin: https://"
	e.expect(preflight+"web-a.p.test", "204 No Content", "Allow-Origin: https://web-a.p.test", "!> OPTIONS")
	e.expect(preflight+"other.test", "401 Unauthorized")

	route.Middlewares = []httproute.Middleware{{BasicAuth: &httproute.BasicAuth{Users: []string{"c:d"}}}}
	e.apply()
	e.expect(withCookie, "401 Unauthorized")

	route.Middlewares, route.Preview = nil, httproute.Preview{}
	e.apply()
	e.expect(withCookie, "200 OK", "!"+previewCookiePrefix)
}

func TestPreviewCallsOnlyItsOwnRoutes(t *testing.T) {
	e := startPreviewEdge(t)
	call := func(stack, want string) {
		task, accepted := net.Pipe()
		defer task.Close()

		e.ServePreview(accepted, stack, false)
		io.WriteString(task, "GET / HTTP/1.0\r\nHost: a.test\r\n\r\n")
		checkText(t, stack, string(must(io.ReadAll(task))), want, "!Set-Cookie")
	}

	call("shop--a", "200 OK")
	call("shop--b", "404 Not Found")

	e.config.Routes[0].Middlewares, e.config.Routes[0].Preview = nil, httproute.Preview{}
	e.apply()
	call("shop--a", "404 Not Found")
}

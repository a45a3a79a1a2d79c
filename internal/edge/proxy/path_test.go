package proxy

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func TestEscapesPassAsSent(t *testing.T) {
	e := startEdge(t, echo)
	for sent, want := range map[string]string{
		"/a%2Fb|c": "/a%2Fb%7Cc", "/a%3Bb^c": "/a%3Bb%5Ec", `/%2f{"ü`: "/%2f%7B%22%C3%BC", "/%41[!]": "/%41[!]",
	} {
		e.expect("GET "+sent, "> GET "+want+"\n")
		e.expect("PUT "+sent, "> PUT "+want+"\n")
	}
}

func TestEmptySegmentsPassOnARouteWithRawPath(t *testing.T) {
	e := startEdge(t, echo)
	web := e.config.Routes[0]
	web.RawPath = true
	strip := []httproute.Middleware{{StripPrefix: &httproute.StripPrefix{Prefixes: []string{"/s3/v1"}}}}
	e.config.Routes = []httproute.Route{
		{Name: "admin", Rule: "PathPrefix(`/admin/`, `/s3/v1/admin`) || Query(`debug`)", HTTP: true, Blocked: true},
		{Name: "s3", Rule: "PathPrefix(`/s3/`)", HTTP: true, RawPath: true, Middlewares: strip, Upstream: web.Upstream},
		web,
	}
	e.apply()

	for sent, want := range map[string]string{
		"/bucket//key": "/bucket//key", "/img/https://a.org/b?c": "/img/https://a.org/b?c", "/x/%2F//y": "/x/%2F//y",
		"//a/./b//c/../d//": "//a/b//d//", "/a//../b": "/b", "/s3/v1/a//b": "/a//b", "/s3/v1//a": "//a",
	} {
		e.expect("GET "+sent, "> GET "+want+"\n")
		e.expect("PUT "+sent, "> PUT "+want+"\n")
	}
	for _, sent := range []string{
		"//admin/", "//host/admin/", "/s3//v1/a", "/s3/v1//admin", "/s3/v1//host/admin", "/a//%2e%2e/", "/?a;debug",
	} {
		e.expect("GET "+sent, "400 Bad")
	}
	e.expect("GET /admin//a", "503 Service")
}

func TestReplacePathRegex(t *testing.T) {
	replace := func(regex, replacement string) httproute.Middleware {
		spec := &httproute.ReplacePathRegex{Regex: regex, Replacement: replacement}
		return httproute.Middleware{ReplacePathRegex: spec}
	}

	e := startEdge(t, echo, replace("^/admin/.*", "/no entry"), replace("^/api(.*)", "/$1"))
	e.config.Routes[0].RawPath = true
	e.apply()

	e.expect("GET /api/a%2Fb//c?q", "> GET /a%2Fb//c?q\n", "X-Replaced-Path: /api/a%2Fb//c\n")
	e.expect("GET /other\nX-Replaced-Path: /x", "> GET /other\n", "!Replaced")
	e.expect("GET /admin/x", "> GET /no%20entry\n")
	for _, sent := range []string{"/%61dmin/x", "//admin/x", "/admin%2Fx", "/api../x"} {
		e.expect("GET "+sent, "400 Bad")
	}
}

func TestLoginsAndRedirectsSeeBothReadings(t *testing.T) {
	port := startTask(t, func(w http.ResponseWriter, r *http.Request) {
		if uri := r.Header.Get("X-Forwarded-Uri"); uri == "/a/admin?q" || uri == "/b//raw" {
			w.WriteHeader(http.StatusForbidden)
		}
	})

	e := startEdge(t, echo,
		httproute.Middleware{RedirectRegex: &httproute.RedirectRegex{Regex: ".*/a/old", Replacement: "/new"}},
		httproute.Middleware{ForwardAuth: &httproute.ForwardAuth{Address: fmt.Sprint("http://127.0.0.1:", port)}})
	e.config.Routes[0].RawPath = true
	e.apply()

	e.expect("GET /a//admin?q", "403 Forbidden")
	e.expect("GET /b//raw", "403 Forbidden")
	e.expect("GET /a//old", "Location: /new\n")
	e.expect("GET /a//b", "> GET /a//b\n")
}

func TestNeedlessEscapesAvoidNoRedirect(t *testing.T) {
	spec := &httproute.RedirectRegex{Regex: `^http://[^/A-Z]+/(admin/|%C3%BC|\?old=)(.*)`, Replacement: "/new/$2"}
	e := startEdge(t, echo, httproute.Middleware{RedirectRegex: spec})
	e.config.Routes[0].RawPath = true
	e.apply()

	for sent, want := range map[string]string{
		"/%61dmin/x": "x", "//ad%6din/a%2Fb%20c": "a%2Fb%20c", "/%c3%bcx": "x", "/?%6Fld=x": "x", "/admin/%78": "%78",
	} {
		e.expect("GET "+sent, "Location: /new/"+want+"\n")
	}
	e.expect("GET http://A.test/admin/x", "Location: /new/x\n")
	for _, sent := range []string{"/%2561dmin/x", "/%61dmit/x", "/admin%2Fx"} {
		e.expect("GET "+sent, "> GET "+sent+"\n")
	}
}

// newPathChecker returns a function that sends a target to an open route beside a protected one. It fails the test if
// the open route passes on a path that a task could read as a protected one.
func newPathChecker(t *testing.T, raw bool) func(target string) {
	p := New(slog.New(slog.DiscardHandler))
	p.Configure(&httproute.Config{Routes: []httproute.Route{
		{Name: "admin", Rule: "PathPrefix(`/admin/`, `/api/admin/`)", HTTP: true, Blocked: true},
		{Name: "open", Rule: "PathPrefix(`/`)", HTTP: true, RawPath: raw},
	}})

	task := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { checkPassedPath(t, r.URL) })
	p.table.Load().routes[1].handler = stripPrefix(&httproute.StripPrefix{Prefixes: []string{"/api"}}, task)

	return func(target string) {
		u, err := url.ParseRequestURI(target)
		if err != nil {
			return
		}
		if sent := sentPath(u); sent[0] == '/' && collapsePath(resolveDots(sent)) != collapsePath(sent) {
			t.Errorf("the readings %s and %s differ by more than empty segments", resolveDots(sent), collapsePath(sent))
		}

		p.ServeHTTP(httptest.NewRecorder(), &http.Request{Method: "GET", URL: u, Host: "a.test", Header: http.Header{}})
	}
}

func TestNoShortPathAvoidsAProtectedRoute(t *testing.T) {
	segments := []string{"", ".", "..", "api", "admin", "%61dmin;v", ";v", "%2F", `admin\|`}
	for _, raw := range []bool{false, true} {
		check := newPathChecker(t, raw)
		var extend func(prefix string, depth int)
		extend = func(prefix string, depth int) {
			check(prefix + "/x")
			for i := 0; depth > 0 && i < len(segments); i++ {
				extend(prefix+"/"+segments[i], depth-1)
			}
		}
		extend("", 4)
	}
}

func FuzzPaths(f *testing.F) {
	for _, target := range []string{"/a/../%2e/b//%2F", "/api//x/admin;/", "/a//./", "/a//.", "/%2F|/../admin/"} {
		f.Add(target, true)
		f.Add(target, false)
	}
	f.Fuzz(func(t *testing.T, target string, raw bool) { newPathChecker(t, raw)(target) })
}

func checkPassedPath(t *testing.T, u *url.URL) {
	passed := u.EscapedPath()
	if passed != u.RawPath {
		t.Errorf("the task gets %s for %s", passed, u.RawPath)
	}

	readings := []string{passed}
	if strings.HasPrefix(passed, "//") {
		_, afterHost, _ := strings.Cut(strings.TrimLeft(passed, "/"), "/")
		readings = append(readings, "/"+afterHost)
	}

	for _, reading := range readings {
		decoded := must(url.PathUnescape(reading))
		bare := pathParameters.ReplaceAllString(decoded, "")
		for _, p := range []string{decoded, strings.ReplaceAll(decoded, `\`, "/"), bare} {
			if strings.HasPrefix(path.Clean(p+"x"), "/admin/") || strings.Contains(p+"/", "/../") {
				t.Errorf("a task may read %s as %s", passed, p)
			}
		}
	}
}

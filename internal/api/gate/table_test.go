package gate_test

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/roles"
)

var (
	methods  = strings.Fields("GET HEAD POST PUT DELETE PATCH OPTIONS")
	variable = regexp.MustCompile(`\{.*\}`)
)

// readOpenRoutes returns the role that the manual gives for each "METHOD PATTERN".
func readOpenRoutes(t testing.TB) map[string]string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/access.md")
	if err != nil {
		t.Fatal(err)
	}

	open := map[string]string{}
	rows := regexp.MustCompile(`(?m)^\| (viewer|operator) \| ([A-Z]+) \|(.*)`).FindAllStringSubmatch(string(page), -1)
	for _, row := range rows {
		for _, path := range regexp.MustCompile("`(…?/.*?)`").FindAllStringSubmatch(row[3], -1) {
			open[row[2]+" "+strings.Replace(path[1], "…", shoalapi.Prefix, 1)] = row[1]
		}
	}
	return open
}

func nameRoute(method, pattern string) string {
	return method + " " + strings.ReplaceAll(pattern, "*", "")
}

// newRequest returns a request for the route, as [fixture.call] takes it, that an operator of shop may send if the
// route is open. isOnNode means that it is for a task of that stack.
func (f *fixture) newRequest(method, pattern string) (request string, headers []string, isOnNode bool) {
	ref, debug := "run-container", []string{shoalapi.HeaderDebug, "web-container"}
	switch {
	case strings.HasPrefix(pattern, "/exec/"):
		ref = f.mustCreate(operator, "POST /containers/shop_web.1/exec {}")
	case pattern == "/containers/{name*}/start":
		ref = f.mustCreate(operator, `POST /containers/create {"Image": "busybox"}`, debug...)
	case pattern == string(shoalapi.PathCommandKeep):
		ref = "run"
	case pattern == "/containers/create", pattern == "/images/create":
		headers = debug
	case !strings.Contains(pattern, "/containers/"):
		ref = "x"
	}

	path := variable.ReplaceAllString(pattern, ref)
	const queryAndBody = `?fromImage=busybox&tag=1 {"Driver": "overlay", "Image": "busybox"}`
	return method + " " + path + queryAndBody, headers, ref != "x"
}

// TestEveryRoute fails for a route that is opened without a row in the manual, or to another role than that names.
func TestEveryRoute(t *testing.T) {
	f, open := newFixture(t), readOpenRoutes(t)
	for _, method := range methods {
		for _, pattern := range httpapi.Patterns(method) {
			role := open[nameRoute(method, pattern)]
			delete(open, nameRoute(method, pattern))
			t.Run(nameRoute(method, pattern), func(t *testing.T) {
				f.t = t
				f.tryRoute(method, pattern, role)
			})
		}
	}

	if len(open) > 0 {
		t.Errorf("access.md lists routes that do not exist: %v", open)
	}
}

func (f *fixture) tryRoute(method, pattern, role string) {
	request, headers, isOnNode := f.newRequest(method, pattern)
	f.mustPass(admin, request, headers...)
	f.mustRefuse(nil, request, 401, "not signed in", headers...)
	f.mustRefuse(person("former"), request, 403, " role", headers...)

	if role == "" {
		for _, who := range []*roles.Person{viewer, operator, stranger, person("all", "viewer", "operator")} {
			f.mustRefuse(who, request, 403, "requires the admin role", headers...)
		}
		return
	}

	got, _ := f.mustPass(operator, request, headers...)
	if who, _ := roles.PersonFrom(got.Context()); who.Name != operator.Name {
		f.t.Errorf("it passed as %v, want %v", who, operator)
	}

	if role == "viewer" {
		f.mustPass(viewer, request, headers...)
	} else {
		f.mustRefuse(viewer, request, 403, "ask an admin for the role operator", headers...)
	}

	// Of records, package control hides the other stacks.
	if isOnNode {
		if status, body := f.call(stranger, request, headers...); status < 403 || status > 404 || len(f.passed) > 0 {
			f.t.Errorf("another stack's operator got %d %s after %v, want a refusal", status, body, f.passed)
		}
	}

	// The leader checks the node of these.
	isOfFolder := strings.Contains(pattern, "/folder/") && pattern != string(shoalapi.PathFolderNode)
	if pattern != shoalapi.PathBuild && !isOfFolder {
		f.mustRefuse(operator, request, 403, "may not choose a node", append(headers, shoalapi.HeaderNode, "node1")...)
	}
}

// FuzzSpelling checks that no spelling of a path takes a viewer to a route that is not open to them, whether the gate's
// successors read the path as it is or clean it.
func FuzzSpelling(f *testing.F) {
	for _, path := range []string{
		"/swarm", "/v1.56/swarm", "/v1/swarm", "/v1.56/v1.56/swarm", "/v./swarm", "//swarm", "/swarm/", "/%73warm",
		"/services/../swarm", "/services/%2e%2e/swarm", "/services/..%2fswarm", "/services/x%2flogs", "/services/..",
		"/services/../logs", "/v1.56//info", "/v1.56/../swarm", "/info?/../swarm", "/info%3f/../swarm", "/INFO",
		"/containers/json", "/containers//json", "/containers/shop_web.1/archive", "/containers/shop_web.1/json",
		"/containers/shop_web.1/../json", "/containers/blog_web.1/archive%3f/json", "/containers//shop_web.1/logs",
		"/shoal/v1/console/api/views/status", "/v1.56/shoal/v1/team", "/shoal/v1/volumes/progress", "/_ping", "/grpc",
	} {
		for i := range methods {
			f.Add(uint8(i), path)
		}
	}

	open := readOpenRoutes(f)
	f.Fuzz(func(t *testing.T, i uint8, path string) {
		method := methods[int(i)%len(methods)]
		isOdd := func(r rune) bool { return r <= ' ' || r > '~' || r == '#' }
		_, err := http.NewRequestWithContext(t.Context(), method, "http://shoald"+path, nil)
		if err != nil || !strings.HasPrefix(path, "/") || strings.ContainsFunc(path, isOdd) {
			t.Skip()
		}

		fix := newFixture(t)
		fix.call(viewer, method+" "+path)
		for _, got := range fix.passed {
			pattern, _ := httpapi.RouteOf(got.Request)
			isClean := !strings.Contains(got.URL.Path+"/", "/../") && !strings.Contains(got.URL.Path, "//")
			if open[nameRoute(got.Method, pattern)] != "viewer" || !isClean || got.URL.RawPath != "" {
				t.Errorf("%s %s passed as %v, to the route %q", method, path, got, pattern)
			}
		}
	})
}

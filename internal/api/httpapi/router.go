package httpapi

import (
	"net/http"
	"strings"
	"time"
)

// route is an API endpoint. Its pattern may contain one variable: {x} matches one non-empty path segment, and {x*}
// matches any text, even with slashes or empty, as image names require.
type route struct {
	method  string
	pattern string
	timeout time.Duration // 0 means none
	handle  handlerFunc
}

// handlerFunc serves a request. If it returns nil without writing, the response is an empty 200.
type handlerFunc func(c *call) error

// key identifies the route in the tables of package compat.
func (r *route) key() string { return r.method + " " + r.pattern }

func get[P ~string](pattern P, h handlerFunc) route {
	return route{http.MethodGet, string(pattern), requestTimeout, h}
}

func post[P ~string](pattern P, h handlerFunc) route {
	return route{http.MethodPost, string(pattern), requestTimeout, h}
}

func del[P ~string](pattern P, h handlerFunc) route {
	return route{http.MethodDelete, string(pattern), requestTimeout, h}
}

// withTimeout returns r with a different timeout.
func (r route) withTimeout(d time.Duration) route {
	r.timeout = d
	return r
}

// noTimeout returns r without a timeout, for streams and other long-running requests.
func (r route) noTimeout() route { return r.withTimeout(0) }

// Patterns returns the path patterns of all routes with this method, for checks that must cover the whole API.
func Patterns(method string) []string {
	var patterns []string
	for _, r := range new(api).routes() {
		if r.method == method {
			patterns = append(patterns, r.pattern)
		}
	}

	return patterns
}

// router matches paths to routes. Static routes win; the others are tried in the order given.
type router struct {
	static  map[string]*route
	dynamic map[string][]paramRoute // by method and first path segment
}

// paramRoute is a route whose pattern is split around its variable.
type paramRoute struct {
	prefix   string
	suffix   string
	wildcard bool
	route    *route
}

func newRouter(routes []route) *router {
	rt := &router{static: map[string]*route{}, dynamic: map[string][]paramRoute{}}
	for i := range routes {
		r := &routes[i]
		prefix, rest, ok := strings.Cut(r.pattern, "{")
		if !ok {
			rt.static[r.key()] = r
			continue
		}

		name, suffix, _ := strings.Cut(rest, "}")
		k := r.method + " " + firstSegment(r.pattern)
		rt.dynamic[k] = append(rt.dynamic[k], paramRoute{prefix, suffix, strings.HasSuffix(name, "*"), r})
	}

	return rt
}

// match returns the route for a request and the value of its variable, or nil if there is none.
func (rt *router) match(method, path string) (*route, string) {
	if r := rt.static[method+" "+path]; r != nil {
		return r, ""
	}

	for _, v := range rt.dynamic[method+" "+firstSegment(path)] {
		tooShort := len(path) < len(v.prefix)+len(v.suffix)
		if tooShort || !strings.HasPrefix(path, v.prefix) || !strings.HasSuffix(path, v.suffix) {
			continue
		}

		value := path[len(v.prefix) : len(path)-len(v.suffix)]
		if v.wildcard || value != "" && !strings.Contains(value, "/") {
			return v.route, value
		}
	}

	return nil, ""
}

func firstSegment(path string) string {
	elem, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return elem
}

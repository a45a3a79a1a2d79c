package httpapi

import (
	"net/http"
	"time"
)

// route is an API endpoint. Its pattern may contain one variable: {x} matches one non-empty path segment, and {x*}
// matches any text, even with slashes or empty, as image names require.
//
// A route is declared by its method, followed by all that it needs:
//
//	get("/services", a.listServices).previewable()
//	post("/services/create", a.createService).onLeader().previewable()
//	post("/images/load", a.loadImage).onThisNode().upload()
//
// A route that Shoal adds to Docker's ends with its description; see describe.go.
type route struct {
	method   string
	pattern  string
	handle   handlerFunc
	timeout  time.Duration // 0 means none
	isUpload bool
	status   int // of a success for which the handler writes nothing
	// outlivesClient means that the handler's context is not canceled when the client disconnects.
	outlivesClient bool
	needs          Needs
	operation      Operation
}

// Needs is what a route asks of the handlers that the daemon puts in front of this package's.
type Needs struct {
	// Leader means that a manager forwards the request to the leader. Otherwise the node that was asked answers.
	Leader bool
	// ReadOnly means that the request changes nothing, so a manager without a leader may answer from its own replica.
	ReadOnly bool
	// Previewable means that a dry run serves the request from its copy of the records.
	Previewable bool
}

// handlerFunc serves a request. If it returns nil without writing, the response has the route's status. Its
// body is empty, unless the route declares an empty JSON object as its response.
type handlerFunc func(c *call) error

// key identifies the route in the tables of package compat.
func (r *route) key() string { return r.method + " " + r.pattern }

func newRoute(method, pattern string, h handlerFunc) route {
	return route{
		method:  method,
		pattern: pattern,
		handle:  h,
		timeout: requestTimeout,
		status:  http.StatusOK,
		needs:   Needs{ReadOnly: method == http.MethodGet || method == http.MethodHead},
	}
}

func get[P ~string](pattern P, h handlerFunc) route {
	return newRoute(http.MethodGet, string(pattern), h)
}

func head[P ~string](pattern P, h handlerFunc) route {
	return newRoute(http.MethodHead, string(pattern), h)
}

func post[P ~string](pattern P, h handlerFunc) unplacedRoute {
	return unplacedRoute{newRoute(http.MethodPost, string(pattern), h)}
}

func put[P ~string](pattern P, h handlerFunc) unplacedRoute {
	return unplacedRoute{newRoute(http.MethodPut, string(pattern), h)}
}

func del[P ~string](pattern P, h handlerFunc) unplacedRoute {
	return unplacedRoute{newRoute(http.MethodDelete, string(pattern), h)}
}

// unplacedRoute is a POST, PUT or DELETE that has yet to say where it is answered: onLeader or onThisNode. It has a
// type of its own so that leaving this out does not compile. A write of records that is not forwarded would work with
// one manager, and fail only on a follower.
type unplacedRoute struct{ route route }

// onLeader returns the route of a request that writes the swarm's records. They change at once or not at all, so it
// need not outlive its client.
func (u unplacedRoute) onLeader() route { return u.route.onLeader() }

// onThisNode returns the route of a request that writes no records, or whose backend reaches the leader by itself.
// Once it has begun, it ends without its client.
func (u unplacedRoute) onThisNode() route {
	u.route.outlivesClient = true
	return u.route
}

// endsWithClient returns r as a route that its client cancels by disconnecting. That suits a wait, and a transfer that
// leaves nothing half done.
func (r route) endsWithClient() route {
	r.outlivesClient = false
	return r
}

// onLeader returns r as a route that only the leader can answer.
func (r route) onLeader() route {
	r.needs.Leader = true
	return r
}

// readOnly returns r as a route that changes nothing, although it is no GET.
func (r route) readOnly() route {
	r.needs.ReadOnly = true
	return r.endsWithClient()
}

// previewable returns r as a route of dry runs. It may use only the backends that package dryrun has for its copy.
func (r route) previewable() route {
	r.needs.Previewable = true
	return r
}

// noContent returns r as a route that responds to a success with 204.
func (r route) noContent() route {
	r.status = http.StatusNoContent
	return r
}

// withTimeout returns r with a different timeout.
func (r route) withTimeout(d time.Duration) route {
	r.timeout = d
	return r
}

// noTimeout returns r without a timeout, for streams and other long-running requests.
func (r route) noTimeout() route { return r.withTimeout(0) }

// upload returns r as a route that takes an archive of any size, for as long as it keeps arriving.
func (r route) upload() route {
	r.isUpload = true
	return r.noTimeout().endsWithClient()
}

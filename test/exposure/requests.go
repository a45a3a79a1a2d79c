package exposure

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"sync"
)

const loopback = "127.0.0.1"

var (
	users = []string{"ann", "bob"}
	// requestPaths has each path that a route or an open path can have, and one below it that none has.
	requestPaths = []string{"/", "/x", "/admin", "/admin/x", "/admin/hooks", "/admin/hooks/x", "/hooks", "/hooks/x"}
)

// visitor is who sends a request.
type visitor struct {
	from     Source
	user     string
	hasToken bool
}

var (
	stranger = visitor{from: Stranger}
	// insider passes each check that a route can have. So what only he reaches lies behind a check.
	insider = visitor{from: Office, user: users[0], hasToken: true}
)

// request is a visitor's request for a URL at the edge or, if port is set, a connection to that port of host.
type request struct {
	visitor
	scheme, host, path string
	port               int
}

func (r request) String() string {
	who := string(r.from)
	if r.user != "" {
		who += " as " + r.user
	}
	if r.hasToken {
		who += " with a token"
	}

	if r.port != 0 {
		return fmt.Sprintf("%s to %s:%d", who, r.host, r.port)
	}
	return fmt.Sprintf("%s to %s://%s%s", who, r.scheme, r.host, r.path)
}

func (r request) by(v visitor) request {
	r.visitor = v
	return r
}

func (r request) overOtherScheme() request {
	r.scheme = map[string]string{"http": "https", "https": "http"}[r.scheme]
	return r
}

// listRequests returns those of every visitor for every address that a file can have.
func listRequests(swarm Swarm) (all []request) {
	for _, from := range []Source{Stranger, Office, Partner} {
		for _, user := range append([]string{""}, users...) {
			all = append(all, listSiteRequests(visitor{from, user, false})...)
			all = append(all, listSiteRequests(visitor{from, user, true})...)
		}
	}

	for _, number := range portNumbers {
		all = append(all, request{visitor: visitor{from: FirstNode}, host: loopback, port: number})
		for _, node := range []Source{FirstNode, SecondNode} {
			for _, from := range []Source{Stranger, Office, Partner, node} {
				all = append(all, request{visitor: visitor{from: from}, host: swarm.AddressOf(node), port: number})
			}
		}
	}
	return all
}

func listSiteRequests(v visitor) (all []request) {
	for _, host := range hosts {
		for _, path := range requestPaths {
			r := request{scheme: "http", host: host, path: path}.by(v)
			all = append(all, r, r.overOtherScheme())
		}
	}
	return all
}

// results has the requests that have reached a service, with its full name.
type results map[request]string

// sorted returns the requests in a fixed order, so that a failure repeats itself.
func (res results) sorted() []request {
	return slices.SortedFunc(maps.Keys(res), func(a, b request) int { return cmp.Compare(a.String(), b.String()) })
}

// send sends requests. The connections to ports wait at the same time, since an allowlist drops their packets.
func (t *Tester) send(requests []request) (res, unavailable results) {
	var connections sync.WaitGroup
	reached := make([]string, len(requests))
	for i, r := range requests {
		if r.port != 0 {
			connections.Go(func() { reached[i] = t.swarm.Connect(r.from, r.host, r.port) })
		} else {
			reached[i] = t.swarm.Visit(r.from, t.newHTTPRequest(r))
		}
	}
	connections.Wait()

	res, unavailable = results{}, results{}
	for i, name := range reached {
		if name == Unavailable {
			unavailable[requests[i]] = name
		} else if name != "" {
			res[requests[i]] = name
		}
	}
	return res, unavailable
}

func (t *Tester) newHTTPRequest(r request) *http.Request {
	out := &http.Request{
		Method: http.MethodGet,
		URL:    &url.URL{Scheme: r.scheme, Host: r.host, Path: r.path},
		Header: http.Header{},
	}

	tokenHeader := "Authorization"
	if r.user != "" {
		out.SetBasicAuth(r.user, r.user)
		tokenHeader = "Proxy-Authorization"
	}
	if r.hasToken {
		out.Header.Set(tokenHeader, "Bearer "+t.token)
	}
	return out
}

// isKeptOut reports whether a check turns a request away: it reaches nothing, where somebody else gets in.
func (res results) isKeptOut(r request) bool {
	if r.port != 0 {
		hasPort := func(other request) bool { return other.port == r.port }
		return res[r] == "" && r.host != loopback && res.hasAny(hasPort)
	}

	if res[r.by(insider)] == "" { // a site that changes its scheme is still the same site
		r = r.overOtherScheme()
	}
	return res[r] == "" && res[r.by(insider)] != ""
}

func (res results) listServices() []string { return slices.Compact(slices.Sorted(maps.Values(res))) }

func (res results) hasAny(matches func(request) bool) bool {
	for r := range res {
		if matches(r) {
			return true
		}
	}
	return false
}

// Package gate serves the Engine API to people who need not be admins, such as the holders of tokens.
//
// A request brings its [roles.Person] in its context. An admin's passes as it is. For anybody else the gate
//
//  1. asks package httpapi which route would serve it, and refuses it unless [openRoutes] opens that to the role;
//  2. drops the headers that the route does not need, and refuses those that would send it elsewhere;
//  3. runs the route's own check, if it has one, and passes it on.
//
// The gate decides on routes, and package control on records: it hides those of other stacks, and checks each change in
// its transaction. Nodes check nobody, and may be of an older version, so for what a node serves the gate decides all.
//
//	table.go       the open routes
//	request.go     what a route's check can do with a request
//	tasks.go       finds the task behind a container, and sends the request to its node
//	handle.go      the IDs of execs and debug containers, which carry their task and owner
//	containers.go  inspection, logs, one-off commands and tunnels; exec.go and debug.go have theirs
package gate

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// Config holds the dependencies of a gate.
type Config struct {
	// API serves the requests that pass, with the person in their context. It honors [shoalapi.HeaderNode].
	API     http.Handler
	Control *control.Control
	// Records returns this manager's replica with all stacks in it, or nil if the node is no manager.
	Records func() *store.Snapshot
}

// New returns the gate. It is safe for concurrent use.
func New(cfg Config) http.Handler {
	g := &gate{Config: cfg, routes: map[string]route{}}
	for _, rt := range openRoutes() {
		g.routes[rt.method+" "+rt.pattern] = rt
	}
	return g
}

type gate struct {
	Config
	routes map[string]route // by method and pattern
}

// commonHeaders are those that every open route gets. Any other is dropped, unless the route names it.
var commonHeaders = []string{
	"Accept", "Content-Encoding", "Content-Length", "Content-Type", "User-Agent", shoalapi.HeaderDryRun,
}

// inspections are the closed routes that `docker inspect` tries before services and tasks. It goes on only after a
// refusal with the words "not supported".
var inspections = []string{"GET /images/{name*}/json", "GET /volumes/{name*}", "GET /plugins/{name*}/json"}

// alternatives says what to use in place of the closed routes that people call out of habit.
var alternatives = map[string]string{
	"GET /containers/json": "For a stack's containers, run 'shoal stack ps STACK'",
	"GET /images/json":     "For your stacks' images, run 'shoal image ls --swarm'",
	"GET /volumes":         "For your stacks' volumes, run 'shoal volume ls --swarm'",
}

var (
	errNobody  = errdefs.ErrUnauthenticated.WithMessage("you are not signed in")
	errNoRoute = errdefs.ErrNotFound.WithMessage("page not found") // httpapi's words, which clients know
)

func (g *gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := g.serve(w, r); err != nil {
		httpapi.RespondError(w, r, err)
	}
}

// serve passes a request on, or returns its refusal.
func (g *gate) serve(w http.ResponseWriter, r *http.Request) error {
	who, ok := roles.PersonFrom(r.Context())
	if !ok {
		return errNobody
	}

	r = r.Clone(r.Context())
	r.Header.Del("Authorization") // a worker that gets the request must not learn the token
	r.Header.Del("Cookie")
	if who.May(roles.Administer, "") {
		g.API.ServeHTTP(w, r)
		return nil
	}

	if strings.HasPrefix(r.URL.Path, shoalapi.PathConsole+"/") {
		return needsAdmin(who, "use the console through the API")
	}

	pattern, ref := httpapi.RouteOf(r)
	if pattern == "" || path.Clean(r.URL.Path) != r.URL.Path { // whoever cleans it later would find another route
		return errNoRoute
	}

	rt := g.routes[r.Method+" "+pattern]
	if err := rt.admit(who, r, pattern); err != nil {
		return err
	}

	if pattern == "/_ping" { // a client cannot tell an empty stack from one that it may not see
		for _, grant := range who.Grants {
			w.Header().Add(shoalapi.HeaderRoles, string(grant))
		}
	}

	r.URL.RawPath = ""
	rt.dropHeaders(r.Header)
	return rt.serve(&request{
		Request: r,
		w:       w,
		gate:    g,
		who:     who,
		pattern: pattern,
		ref:     ref,
	})
}

// admit returns an error unless who has the route's role for some stack, and r asks for no more than the route opens.
func (rt route) admit(who roles.Person, r *http.Request, pattern string) error {
	action := r.Method + " " + httpapi.WithoutVersion(r.URL.Path)
	switch {
	case rt.role == "" && slices.Contains(inspections, r.Method+" "+pattern):
		return denied("%s is not supported for %s: that requires the admin role", action, who.Name)
	case rt.role == "" && alternatives[r.Method+" "+pattern] != "":
		return fmt.Errorf("%w\n%s", needsAdmin(who, "call "+action), alternatives[r.Method+" "+pattern])
	case rt.role == "":
		return needsAdmin(who, "call "+action)
	case !hasRole(who, rt.role):
		return denied("%s may not call %s: ask an admin for the role %s", who.Name, action, suggestGrant(who, rt.role))
	case r.Header.Get(shoalapi.HeaderNode) != "" && !slices.Contains(rt.headers, shoalapi.HeaderNode):
		return needsAdmin(who, "choose a node")
	}

	query := r.URL.Query()
	for _, name := range rt.closedParams {
		if query.Has(name) {
			return needsAdmin(who, fmt.Sprintf("call %s with %q", action, name))
		}
	}

	return nil
}

func (rt route) dropHeaders(h http.Header) {
	for name := range h {
		if !slices.Contains(commonHeaders, name) && !slices.Contains(rt.headers, name) {
			delete(h, name)
		}
	}
}

// hasRole reports whether who has the role, or a stronger one, for any stack.
func hasRole(who roles.Person, role cluster.Role) bool {
	return slices.ContainsFunc(who.Grants, func(g cluster.Grant) bool {
		return g.Role() == role || g.Role() == cluster.RoleOperator || g.Role() == cluster.RolePreviewer
	})
}

// suggestGrant returns the role for the person's stacks, if one grant names them.
func suggestGrant(who roles.Person, role cluster.Role) string {
	if patterns := who.StackPatterns(); len(patterns) == 1 && patterns[0] != "" {
		return string(role) + ":" + patterns[0]
	}
	return string(role)
}

// needsAdmin returns the refusal of an action, which completes "anna may not …".
func needsAdmin(who roles.Person, action string) error {
	return denied("%s may not %s: that requires the admin role", who.Name, action)
}

func denied(format string, args ...any) error {
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(format, args...))
}

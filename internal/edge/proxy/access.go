package proxy

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/tokentext"
)

// userHeader tells the task who has signed in. [dropClaims] removes it from the requests of clients on every route.
const userHeader = "X-Forwarded-User"

// checkAccess applies a route's [httproute.Access]. It comes before all middlewares and the queue, so a request that it
// turns away causes nothing. Routes without an Access do not have this step.
func checkAccess(spec *httproute.Route, next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		x := exchangeOf(r)
		id := x.identifyVisitor(spec.Preview)
		visitor, isKnown := x.table.findVisitor(id)
		needs := x.findNeeds(spec.Access, visitor)
		x.user = visitor.Name

		// An application that was set up for another login proxy would believe any visitor. A trusted proxy is no
		// exception, since it passes on what its client has sent.
		if spec.Access.SignIn {
			dropHeaders(r.Header, identityHeaders)
		}
		if spec.Access.SignIn && !needs.SignIn { // or such a header could turn an open path into a closed one
			dropHeaders(r.Header, pathHeaders)
		}

		// No page can make a browser send a token that the page does not have. On an open path, a page can borrow
		// nothing from a stranger, and other sites' forms and scripts are why many paths are open.
		hasToken := isKnown && x.token != ""
		checksOrigin := needs.SignIn && !hasToken && x.caller == ""

		switch {
		case needs.SignIn && isAdmittedPreflight(r, spec):
			x.turnedAway = "a preflight request"
			allowPreflight(w, r)
		case needs.SignIn && !slices.Contains(visitor.Visits, needs.Stack):
			x.askForSignIn(r, spec.Preview, isKnown)
		case !meetsNeeds(visitor, needs):
			x.respondInMaintenance(w, x.table.config.Maintenance[needs.Maintenance])
		case checksOrigin && x.isFromForeignPage(r, spec):
			x.refuseOrigin(w)
		case !needs.SignIn && needs.Maintenance == "":
			x.isPrivate = true
			next.ServeHTTP(w, r)
		default:
			if needs.SignIn {
				r.Header.Set(userHeader, formatUser(visitor.Name))
			}

			x.isPrivate = true
			x.proxy.serveVisitor(w, r, &visit{id: id, needs: needs}, visitor.EndsAt, next)
		}
	}
}

// findNeeds returns the parts of a route's access that this request passes only with a role.
func (x *exchange) findNeeds(access httproute.Access, visitor httproute.Visitor) httproute.Access {
	if x.caller != "" { // a preview's task, which reaches only the routes of its own stack
		return httproute.Access{}
	}
	if httproute.InSubnets(x.table.config.Maintenance[access.Maintenance].Allow, x.request.Client) {
		access.Maintenance = ""
	}

	// Whoever has signed in stays known on an open path: the task gets the name, and a revocation ends the request.
	if !slices.Contains(visitor.Visits, access.Stack) && access.Open.Covers(x.sentPath) {
		access.SignIn = false
	}
	return access
}

func meetsNeeds(v httproute.Visitor, needs httproute.Access) bool {
	passesSignIn := !needs.SignIn || slices.Contains(v.Visits, needs.Stack)
	passesMaintenance := needs.Maintenance == "" || slices.Contains(v.Operates, needs.Maintenance)
	return passesSignIn && passesMaintenance
}

// findVisitor returns the visitor with an ID, unless the session is over. The edge checks that itself, since the
// managers may be gone.
func (t *table) findVisitor(id string) (httproute.Visitor, bool) {
	if v, ok := t.config.Visitors[id]; ok && time.Now().Before(v.EndsAt) {
		return v, true
	}
	return httproute.Visitor{}, false
}

// identifyVisitor returns the visitor's ID by the request's token or cookie, or "". Over plain HTTP neither counts.
func (x *exchange) identifyVisitor(preview httproute.Preview) string {
	if !x.secure {
		return ""
	}
	if x.token == "" {
		return x.readSignInCookie(preview)
	}

	// The secret of a browser's session is no token, and opens only the console.
	id := httproute.VisitorID(tokentext.Hash(x.token))
	if x.table.config.Visitors[id].Key != "" {
		return ""
	}
	return id
}

// formatUser returns a name as a header's value. An OIDC provider's users may choose names with any characters.
func formatUser(name string) string {
	if isPrintable(name) && !strings.Contains(name, "%") {
		return name
	}
	return url.PathEscape(name)
}

// visit is an open request that only a role has let through.
type visit struct {
	id    string
	needs httproute.Access
	end   func()
}

// visitSet holds the open visits. The zero value is ready.
type visitSet struct {
	mu   sync.Mutex
	open map[*visit]bool
}

// serveVisitor passes a request on, and breaks it off when the visitor's session is over or has lost its role.
func (p *Proxy) serveVisitor(w http.ResponseWriter, r *http.Request, v *visit, endsAt time.Time, next http.Handler) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	v.end = func() {
		cancel()

		// Over HTTP/1 a request may outlast its context; see [lifetimeOf]. Its connection carries no other request.
		if conn, ok := ctx.Value(trackedConnKey{}).(*trackedConn); ok && r.ProtoMajor == 1 {
			conn.close()
		}
	}

	p.visits.add(v)
	defer p.visits.remove(v)

	expiry := time.AfterFunc(time.Until(endsAt), func() { p.visits.endIf(func(open *visit) bool { return open == v }) })
	defer expiry.Stop()

	// A new table may have arrived before the visit was in the set.
	if !p.table.Load().allows(v) {
		respond(w, http.StatusForbidden)
		return
	}

	next.ServeHTTP(w, r.WithContext(ctx))
}

// allows reports whether a visit may go on. A maintenance that has ended asks for no role any more.
func (t *table) allows(v *visit) bool {
	needs := v.needs
	if _, ok := t.config.Maintenance[needs.Maintenance]; !ok {
		needs.Maintenance = ""
	}

	visitor, _ := t.findVisitor(v.id)
	return meetsNeeds(visitor, needs)
}

func (s *visitSet) add(v *visit) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.open == nil {
		s.open = map[*visit]bool{}
	}
	s.open[v] = true
}

// remove returns only when the visit can no longer be ended, which would hit the next request on its connection.
func (s *visitSet) remove(v *visit) {
	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.open, v)
}

func (s *visitSet) endIf(isOver func(*visit) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for v := range s.open {
		if isOver(v) {
			v.end()
			delete(s.open, v)
		}
	}
}

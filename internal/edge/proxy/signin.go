package proxy

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/tokentext"
)

// This file has the edge's half of the team's sign-in.
// docs/internals/design/authentication.md draws the whole exchange.

const (
	// flowLifetime is how long a person may take at the console.
	flowLifetime = 30 * time.Minute
	// maxReturnBytes bounds the address to return to, which passes through a cookie of the console.
	maxReturnBytes = 1500

	// The session behind a code may be a moment old, and reach the edge after the browser does.
	defaultVisitorWait = 5 * time.Second
)

var (
	// hostCookie knows the visitors of one host name. Its value is the visitor's ID, a dot and a signature.
	hostCookie = loginCookie{name: hostOnlyPrefix + signInCookiePrefix}
	// flowCookie holds a random text while the browser is at the console. A code works only together with it.
	flowCookie = loginCookie{name: hostOnlyPrefix + signInCookiePrefix + "_flow"}
)

// signInCookie returns the cookie for a route's visitors, and what its signature is valid for.
func (x *exchange) signInCookie(preview httproute.Preview) (cookie loginCookie, scope string) {
	if preview.Stack != "" {
		return newPreviewCookie(signInCookiePrefix+"_", preview), " preview " + preview.Stack
	}
	return hostCookie, " cookie " + x.request.Host
}

// readSignInCookie returns the ID of the visitor whose valid cookie the request has, or "".
func (x *exchange) readSignInCookie(preview httproute.Preview) string {
	cookie, scope := x.signInCookie(preview)
	value := x.findSignedValue(cookie, func(visitorKey string) string { return visitorKey + scope })
	id, _, _ := strings.Cut(value, ".")
	return id
}

// findSignedValue returns the cookie's value if it is a visitor's ID, a dot and a signature with keyOf that visitor's
// key. Otherwise it returns "".
func (x *exchange) findSignedValue(cookie loginCookie, keyOf func(visitorKey string) string) string {
	value, _ := cookie.find(x, func(value string) bool {
		id, signature, _ := strings.Cut(value, ".")
		visitor, _ := x.table.findVisitor(id)
		return visitor.Key != "" && httproute.IsSigned(signature, keyOf(visitor.Key), time.Now())
	})
	return value
}

// askForSignIn responds to a client that has no role for the route. isKnown means that it has one for another.
func (x *exchange) askForSignIn(r *http.Request, preview httproute.Preview, isKnown bool) {
	x.turnedAway = "the visitor has not signed in"
	switch {
	case !x.secure:
		redirect(x, r, x.urlWithScheme("https", 0), false)
	case isNavigation(r):
		x.sendToConsole(x.url.RequestURI(), preview)
	case isKnown:
		respond(x, http.StatusForbidden)
	default:
		x.Header().Set("WWW-Authenticate", `Bearer realm="shoal"`)
		respond(x, http.StatusUnauthorized)
	}
}

// sendToConsole begins a sign-in that ends at the given path and query.
func (x *exchange) sendToConsole(returnTo string, preview httproute.Preview) {
	// Tabs that sign in at the same time share the cookie.
	nonce, hasFlow := x.readFlowCookie()
	if !hasFlow {
		nonce = rand.Text()
	}
	flowCookie.set(x, nonce, flowLifetime)

	query := url.Values{
		httproute.ParamHost:      {x.request.Host},
		httproute.ParamChallenge: {tokentext.Hash(nonce)},
		httproute.ParamReturn:    {encodeReturn(returnTo)},
	}
	if _, signature := x.readSignOut(preview); signature != "" {
		query.Set(httproute.ParamSignedOut, signature)
	}

	// This status makes the browser go on with a GET, also after a form for signing out.
	x.Header().Set("Cache-Control", "no-store")
	x.Header().Set("Location", x.table.config.Console+httproute.ConsoleSignInPath+"?"+query.Encode())
	respond(x, http.StatusFound)
}

func (x *exchange) readFlowCookie() (nonce string, ok bool) {
	return flowCookie.find(x, func(value string) bool { return value != "" })
}

// signInLink returns the path that begins a sign-in on the same host.
func signInLink(returnTo string) string {
	return httproute.SignInPath + "?" + httproute.ParamReturn + "=" + encodeReturn(returnTo)
}

// encodeReturn leaves out the query of an address that is too long.
func encodeReturn(uri string) string {
	if len(uri) > maxReturnBytes {
		uri, _, _ = strings.Cut(uri[:maxReturnBytes], "?")
	}
	return base64.RawURLEncoding.EncodeToString([]byte(uri))
}

// decodeReturn returns a path and a query, without a host. For anything else it returns the site's first page.
func decodeReturn(encoded string) *url.URL {
	uri, _ := base64.RawURLEncoding.DecodeString(encoded) // what it has decoded is checked like any other text
	u, err := url.ParseRequestURI(string(uri))
	if err != nil || !strings.HasPrefix(string(uri), "/") || u.Path == httproute.SignInPath {
		return &url.URL{Path: "/"}
	}
	return u
}

// refusedCodeText tells a person why a code may not have worked.
const refusedCodeText = "This link was used before, has expired, or is for another browser. " +
	"Signing in needs cookies. If it keeps failing, ask an admin to check the servers' clocks."

// serveSignIn serves [httproute.SignInPath]. That path may lie outside the route, so the address to return to says
// which route the sign-in is for.
func (x *exchange) serveSignIn(r *http.Request) {
	query := r.URL.Query()
	code, target := query.Get(httproute.ParamCode), decodeReturn(query.Get(httproute.ParamReturn))
	asked := x.request
	asked.Path, asked.Query = collapsePath(target.Path), target.RawQuery

	// Only a path comes back from the console, so the browser stays on this host.
	site := url.URL{Scheme: "https", Host: x.request.Host}
	if strings.Contains(site.Host, ":") {
		site.Host = "[" + site.Host + "]"
	}
	back := site.String() + target.RequestURI()

	x.Header().Set("Cache-Control", "no-store")
	x.Header().Set("Referrer-Policy", "no-referrer") // or the task would learn a code that has not been spent
	switch route := x.table.choose(x, &asked); {
	case route == nil || r.Method != http.MethodGet:
		respond(x, http.StatusNotFound)
	case !x.secure:
		redirect(x, r, x.urlWithScheme("https", 0), false)
	case !route.hasAccess(): // the maintenance has ended meanwhile
		redirect(x, r, back, false)
	case code == "":
		x.sendToConsole(target.RequestURI(), route.spec.Preview)
	case !x.isCodeOfSignedOut(code, route.spec.Preview) && x.redeemCode(r.Context(), code, &route.spec):
		redirect(x, r, back, false)
	default:
		respondWithPage(x, http.StatusForbidden, plainPage{
			title:    "The sign-in did not work",
			text:     refusedCodeText,
			link:     signInLink(target.RequestURI()),
			linkText: "Sign in again",
		}.render())
	}
}

// redeemCode sets the visitor's cookie in exchange for a code, and reports whether the browser is signed in now.
func (x *exchange) redeemCode(ctx context.Context, code string, route *httproute.Route) bool {
	// Whoever passes a sign-in gets a cookie, and then sees the maintenance page.
	needs := route.Access
	if needs.SignIn {
		needs.Maintenance = ""
	}

	nonce, hasFlow := x.readFlowCookie()
	if !hasFlow { // another tab may have finished first
		visitor, isKnown := x.table.findVisitor(x.readSignInCookie(route.Preview))
		return isKnown && meetsNeeds(visitor, needs)
	}

	id, signature, _ := strings.Cut(code, ".")
	visitor := x.proxy.awaitVisitor(ctx, id, needs)
	key := httproute.CodeKey(visitor.Key, x.request.Host, tokentext.Hash(nonce))
	if visitor.Key == "" || !httproute.IsSigned(signature, key, time.Now()) || !x.proxy.spentCodes.spend(code) {
		return false
	}

	x.user = visitor.Name
	cookie, scope := x.signInCookie(route.Preview)
	cookie.set(x, id+"."+httproute.Sign(visitor.Key+scope, visitor.EndsAt), time.Until(visitor.EndsAt))
	flowCookie.set(x, "", -time.Second)
	return true
}

// awaitVisitor returns the visitor with an ID as soon as it has the needed roles, or else the zero value.
func (p *Proxy) awaitVisitor(ctx context.Context, id string, needs httproute.Access) httproute.Visitor {
	ctx, cancel := context.WithTimeout(ctx, p.visitorWait)
	defer cancel()

	for {
		t := p.table.Load()
		if visitor, ok := t.findVisitor(id); ok && meetsNeeds(visitor, needs) {
			return visitor
		}

		select {
		case <-t.replaced:
		case <-ctx.Done():
			return httproute.Visitor{}
		}
	}
}

// codeSet holds the codes that were used, until they have expired. Only valid codes get in. The zero value is ready.
type codeSet struct {
	mu      sync.Mutex
	spentAt map[string]time.Time
	tidyAt  int // the size at which the expired codes are dropped
}

// spend reports whether this is the code's first use.
func (s *codeSet) spend(code string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if _, isSpent := s.spentAt[code]; isSpent {
		return false
	}
	if s.spentAt == nil {
		s.spentAt = map[string]time.Time{}
	}

	if len(s.spentAt) >= s.tidyAt {
		// Twice the lifetime leaves room for a manager whose clock is ahead.
		maps.DeleteFunc(s.spentAt, func(_ string, at time.Time) bool { return time.Since(at) > 2*httproute.CodeLifetime })
		s.tidyAt = 2*len(s.spentAt) + 1
	}

	s.spentAt[code] = time.Now()
	return true
}

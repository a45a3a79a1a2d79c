package httproute

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// The paths of the team's sign-in.
const (
	// SignInPath is served by the edge. Without a code it sends the browser to the console, and with one it sets the
	// site's cookie.
	SignInPath = "/.well-known/shoal/sign-in"
	// SignOutPath is served by the edge. It drops the site's cookie, and has the console end the session.
	SignOutPath = "/.well-known/shoal/sign-out"
	// ConsoleSignInPath is served by the console. It sends a signed-in browser back to SignInPath with a code.
	ConsoleSignInPath = "/auth/site"

	// CodeLifetime is how long a code works. It leaves room for clocks that differ.
	CodeLifetime = 5 * time.Minute
)

// The parameters of SignInPath and ConsoleSignInPath.
const (
	ParamHost      = "host"
	ParamChallenge = "challenge" // the hash of a random cookie, which ties a code to one browser
	ParamReturn    = "return"    // the path and query that the browser has asked for, in base64url
	ParamCode      = "code"
	// ParamSignedOut is signed with [SignOutKey] if the browser has signed out at the site.
	ParamSignedOut = "signed-out"
)

// Access says whom the edge admits to a route before its middlewares. The zero value admits everybody.
type Access struct {
	// SignIn admits only the visitors who have a role on Stack, which is "" for a service outside stacks.
	SignIn bool   `json:",omitempty"`
	Stack  string `json:",omitempty"`
	// Open needs no sign-in, but is subject to a maintenance. It is empty for a route that rewrites paths. An older
	// edge ignores it, and keeps the whole route closed.
	Open OpenPaths `json:",omitempty"`
	// Origins may send WebSockets and unsafe methods, besides the host names of Stack.
	Origins Origins `json:",omitempty"`
	// Maintenance is the key in [Config.Maintenance] if the route is in maintenance.
	Maintenance string `json:",omitempty"`
}

// IsBlocked reports whether the route serves nobody. A route with an [Access] has Blocked set only for older edges.
func (r *Route) IsBlocked() bool { return r.Blocked && r.Access == Access{} }

// Protects reports whether r restricts a part of what broad serves to anyone. Such a route applies to both schemes,
// since a login for /admin over one is void if the route for / serves /admin over the other.
func (r *Route) Protects(broad *Route) bool {
	shared := func(service string) bool { return slices.Contains(broad.Upstream.Services, service) }

	// The sign-in counts by itself, or adding it to both routes would void the other checks of r.
	isStricter := (r.IsRestricted() && !broad.IsRestricted()) || (r.Access.SignIn && !broad.Access.SignIn)

	// A route that responds with 503 has lost its checks, but serves nobody.
	return isStricter && !broad.IsBlocked() && r.Rule != broad.Rule && slices.ContainsFunc(r.Upstream.Services, shared)
}

// IsRestricted reports whether the route is blocked, or has a login or an IP allowlist.
func (r *Route) IsRestricted() bool {
	return r.IsBlocked() || slices.ContainsFunc(r.Middlewares, func(m Middleware) bool {
		return m.BasicAuth != nil || m.ForwardAuth != nil || m.IPAllowList != nil
	})
}

// Maintenance describes the response for a stack that is in maintenance, or that a restore has stopped.
type Maintenance struct {
	// Page is HTML, or "" for the plain page.
	Page       string         `json:",omitempty"`
	Allow      []netip.Prefix `json:",omitempty"`
	RetryAfter time.Duration
}

// Visitor is a session of the console, or a token, that may pass the [Access] of some route.
type Visitor struct {
	Name   string
	EndsAt time.Time
	// Key signs the codes and cookies of a browser's session. A token has none.
	Key string `json:",omitempty"`
	// Visits lists the stacks whose sign-in admits the visitor, and Operates those whose maintenance does.
	Visits   []string `json:",omitempty"`
	Operates []string `json:",omitempty"`
}

// String describes the visitor without revealing the key.
func (v Visitor) String() string { return "visitor " + v.Name }

// GoString keeps the key out of %#v.
func (v Visitor) GoString() string { return v.String() }

// VisitorID returns the key in [Config.Visitors] for a session. It is a hash, so that no site learns the session's ID.
func VisitorID(sessionID string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte("visitor "+sessionID)))
}

// CodeKey returns the key of the codes that a session gets for one host name and one browser.
func CodeKey(visitorKey, host, challenge string) string {
	return visitorKey + " code " + host + " " + challenge
}

// SignOutKey returns the key by which an edge asks the console to end a session.
func SignOutKey(visitorKey string) string { return visitorKey + " sign-out" }

// Sign returns a text that proves knowledge of the key until it expires. Codes and login cookies consist of it.
func Sign(key string, expires time.Time) string {
	mac := hmac.New(sha256.New, []byte(key))
	fmt.Fprint(mac, expires.Unix())
	return fmt.Sprintf("%d.%.16x", expires.Unix(), mac.Sum(nil))
}

// IsSigned reports whether text is a result of [Sign] with the key, and has not expired.
func IsSigned(text, key string, now time.Time) bool {
	seconds, _, _ := strings.Cut(text, ".")
	expires, _ := strconv.ParseInt(seconds, 10, 64) // the signature fails for any other text
	return now.Unix() < expires && hmac.Equal([]byte(text), []byte(Sign(key, time.Unix(expires, 0))))
}

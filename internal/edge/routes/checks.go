package routes

import (
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/lib/reach"
)

// CheckKind is a way in which a route keeps visitors out.
type CheckKind int

// The values of [CheckKind].
const (
	SignIn      CheckKind = iota // the team's sign-in
	OriginCheck                  // its refusal of other sites' pages
	BasicAuth
	ForwardAuth
	Allowlist
	ClientRule        // a router's rule that matches only the clients in its ClientIP
	UnknownMiddleware // one whose definition was not found, and which may be any check
)

// Check is something that a route's labels ask of its visitors.
type Check struct {
	Kind CheckKind
	// Name is set for a middleware.
	Name string

	// allowed lists the logins, or has the one server that decides.
	allowed  []string
	subnets  []netip.Prefix
	strategy *httproute.IPStrategy
}

// addCheck notes the check that a middleware makes, if any. m is nil if it was not found.
func (e *Entry) addCheck(name string, m *httproute.Middleware) {
	c := Check{Name: name}
	switch {
	case m == nil:
		c.Kind = UnknownMiddleware
	case m.BasicAuth != nil:
		c.Kind, c.allowed = BasicAuth, m.BasicAuth.Users
	case m.ForwardAuth != nil:
		c.Kind, c.allowed = ForwardAuth, []string{m.ForwardAuth.Address}
	case m.IPAllowList != nil && !slices.ContainsFunc(m.IPAllowList.SourceRange, reach.IsEveryAddress):
		c.Kind, c.subnets, c.strategy = Allowlist, m.IPAllowList.SourceRange, m.IPAllowList.IPStrategy
	case m.RedirectScheme != nil, m.RedirectRegex != nil:
		e.redirects = append(e.redirects, *m)
		return
	default:
		return
	}
	e.Checks = append(e.Checks, c)
}

// addChecksBesideMiddlewares notes the sign-in and the rule's ClientIP.
func (e *Entry) addChecksBesideMiddlewares() {
	if access := e.Route.Access; access.SignIn {
		e.Checks = slices.Insert(e.Checks, 0, Check{Kind: SignIn},
			Check{Kind: OriginCheck, allowed: access.Origins.List()})
		e.OpenPaths = access.Open
	}

	if !strings.Contains(strings.ToLower(e.Route.Rule), "clientip") { // spares most routes a second parsing
		return
	}
	if rule, err := httproute.ParseRule(e.Route.Rule); err == nil && rule.OnlyClients != nil {
		e.Checks = append(e.Checks, Check{Kind: ClientRule, subnets: rule.OnlyClients})
	}
}

// ChecksAt returns the checks that a request for a path meets.
func (e *Entry) ChecksAt(path string) []Check {
	if !e.OpenPaths.Covers(path) {
		return e.Checks
	}
	return e.Checks[2:] // the sign-in's two come first
}

// Forwards reports whether the route's labels may send any request for a host on to a service. It is false only if
// they are sure to redirect them all.
func (e *Entry) Forwards(scheme, host string) bool {
	return e.hasService && !slices.ContainsFunc(e.redirects, func(m httproute.Middleware) bool {
		if m.RedirectScheme != nil {
			return m.RedirectScheme.Scheme != scheme
		}
		return movesOrigin(m.RedirectRegex, scheme+"://"+host)
	})
}

var (
	// openEnd matches an end such as "(.*)$", which takes any rest of a URL.
	openEnd = regexp.MustCompile(`([^\\]\.[*+]\)*)\$$`)
	// lookAhead matches the assertions by which more text can undo a match.
	lookAhead = regexp.MustCompile(`\$|\\[zbB]`)
)

// movesOrigin reports whether a redirect sends the requests for an origin to another one, whatever follows the host
// name. The visitor chooses that: "^https://a.org/" lets "https://a.org:443/" pass.
func movesOrigin(m *httproute.RedirectRegex, origin string) bool {
	re, err := regexp.Compile(m.Regex)
	if err != nil || lookAhead.MatchString(openEnd.ReplaceAllString(m.Regex, "$1")) {
		return false
	}
	return !strings.HasPrefix(re.ReplaceAllString(origin, m.Replacement), origin)
}

// Schemes returns "https" and "http", as far as the route serves them.
func (e *Entry) Schemes() (schemes []string) {
	if e.Route.HTTPS {
		schemes = append(schemes, "https")
	}
	if e.Route.HTTP {
		schemes = append(schemes, "http")
	}
	return schemes
}

// Class returns the class of lock that the check satisfies, or "".
func (c Check) Class() cluster.LockClass {
	switch c.Kind {
	case SignIn, BasicAuth, ForwardAuth:
		return cluster.LockLogin
	case Allowlist, ClientRule:
		return cluster.LockNetwork
	}
	return ""
}

// HasClass returns a function that reports whether one of some checks satisfies a class of lock.
func HasClass(class cluster.LockClass) func([]Check) bool {
	return func(checks []Check) bool {
		return slices.ContainsFunc(checks, func(c Check) bool { return c.Class() == class })
	}
}

// IsKeptBy reports whether one of some checks is c, or c with fewer entries.
func (c Check) IsKeptBy(checks []Check) bool {
	return slices.ContainsFunc(checks, func(next Check) bool {
		if c.Kind == UnknownMiddleware || next.Kind == UnknownMiddleware {
			return c.Name == next.Name
		}

		isAdded := func(entry string) bool { return !slices.Contains(c.allowed, entry) }
		return c.Kind == next.Kind && !slices.ContainsFunc(next.allowed, isAdded) &&
			reach.CoverSubnets(c.subnets, next.subnets) && reflect.DeepEqual(c.strategy, next.strategy)
	})
}

// String names the check, as in "login staff".
func (c Check) String() string {
	words := map[CheckKind]string{
		SignIn:            "sign-in",
		OriginCheck:       "check of the origin",
		BasicAuth:         "login",
		ForwardAuth:       "login",
		Allowlist:         "IP allowlist",
		ClientRule:        "rule ClientIP",
		UnknownMiddleware: "middleware",
	}
	return strings.TrimSpace(words[c.Kind] + " " + c.Name)
}

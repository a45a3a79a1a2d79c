// Package labels reads the routes that one service's labels define: shoal.http and a subset of Traefik's. It is pure.
//
// It refuses every Traefik label that the edge does not implement, because a login that is silently missing is worse
// than no route; ignored.go has the exceptions. It reads the middlewares of Traefik's file provider by the same rules.
// References to these and to other services' definitions are left to package routes.
package labels

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
)

const (
	// HTTP is the label that lists a service's sites, each as HOST[/PATH][=PORT].
	HTTP = "shoal.http"
	// RawPath is the label that lets empty path segments pass on a service's routes.
	RawPath = "shoal.http.raw-path"
	// Edge is the label that overrides whether the edge reads a service's labels and reaches its tasks.
	Edge = "shoal.edge"

	// NoService is Traefik's name for the service of a router that only redirects.
	NoService = "noop@internal"

	traefikPrefix = "traefik."
	httpPrefix    = "traefik.http."
	enableLabel   = "traefik.enable"

	// maxRouters and maxHosts limit a service, because every change of any service compares routes with each other, and
	// each host name is a record. The sites of shoal.http count as hosts.
	maxRouters = 200
	maxHosts   = 1000
)

var errNotHTTP = errors.New("the edge routes only HTTP: publish the port instead")

// Definitions holds what a service's labels define, by name. Its fields mirror the labels below traefik.http.
type Definitions struct {
	Routers     map[string]*Router
	Services    map[string]*Service
	Middlewares map[string]*httproute.Middleware

	RawPath bool `label:"-"`
	// Ignored lists the labels that have no effect.
	Ignored []string `label:"-"`
}

// Router holds the labels below traefik.http.routers.NAME.
type Router struct {
	Rule        string
	EntryPoints []string
	Middlewares []string
	Service     string // "" means the labeled service's default port
	Priority    int
	TLS         *struct {
		CertResolver string // any name means the edge's authority
		Domains      []struct {
			Main string
			SANs []string
		}
	}

	// The remaining fields are derived.
	HTTP      bool     `label:"-"`
	HTTPS     bool     `label:"-"`
	Hosts     []string `label:"-"` // those in Rule and TLS.Domains, sorted
	Paths     []string `label:"-"`
	OnlyHosts bool     `label:"-"`
	// Lender is the swarm service that defines the load balancer, if the label names it as SERVICE/NAME.
	Lender string `label:"-"`
}

// Service holds the labels below traefik.http.services.NAME.
type Service struct {
	LoadBalancer struct {
		Server struct {
			Port   uint16
			Scheme string
		}
		Sticky             *struct{ Cookie *httproute.Cookie }
		PassHostHeader     *bool
		HealthCheck        *httproute.HealthCheck
		ResponseForwarding *struct{ FlushInterval httproute.Interval }
	}
}

// WantEdge reports whether the labels put a service behind the edge. It does not validate them.
func WantEdge(labels map[string]string) bool {
	if value, ok := labels[Edge]; ok {
		return !isFalse(value)
	}

	_, ok := labels[HTTP]
	return ok || wantTraefik(labels)
}

func wantTraefik(labels map[string]string) bool {
	found := false
	for key, value := range labels {
		if strings.EqualFold(key, enableLabel) {
			return !isFalse(value)
		}
		found = found || hasPrefixFold(key, traefikPrefix) && !slices.Contains(discovery, strings.ToLower(key))
	}
	return found
}

// MiddlewareOf returns the name of the middleware that a label defines, as in [Definitions], or "".
func MiddlewareOf(key string) string {
	rest, isDefinition := strings.CutPrefix(strings.ToLower(key), httpPrefix+"middlewares.")
	if !isDefinition {
		return ""
	}

	name, _, _ := strings.Cut(rest, ".")
	return name
}

func isFalse(value string) bool {
	on, err := parseBool(value)
	return err == nil && !on
}

func hasPrefixFold(s, prefix string) bool {
	return len(s) >= len(prefix) && strings.EqualFold(s[:len(prefix)], prefix)
}

// Parse reads and validates a service's labels. The error names each label that it refuses. Whoever serves the routes
// must also call [Definitions.UseEntryPoints].
func Parse(labels map[string]string) (*Definitions, error) {
	d := &Definitions{Routers: map[string]*Router{}, Services: map[string]*Service{}}
	if !WantEdge(labels) {
		return d, nil
	}

	var errs []error
	traefik := wantTraefik(labels)
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		if key != Edge && key != RawPath && !(traefik && hasPrefixFold(key, traefikPrefix)) {
			continue
		}
		if err := d.setLabel(key, strings.TrimSpace(labels[key])); err != nil {
			errs = append(errs, fmt.Errorf("label %q: %w", key, err))
		}
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	if len(d.Routers) > maxRouters {
		return nil, fmt.Errorf("the labels define %d routers, at most %d: join rules with ||",
			len(d.Routers), maxRouters)
	}

	err := errors.Join(
		checkEach("routers", d.Routers, d.completeRouter),
		checkEach("services", d.Services, checkService),
		checkEach("middlewares", d.Middlewares, checkMiddleware),
	)
	if err != nil {
		return nil, err
	}

	if sites, ok := labels[HTTP]; ok {
		for site := range strings.SplitSeq(sites, ",") {
			if err := d.addSite(strings.TrimSpace(site)); err != nil {
				return nil, fmt.Errorf("invalid value %q of label %s (--http HOST[/PATH][=PORT]): %w", site, HTTP, err)
			}
		}
	}

	if n := d.countHosts(); n > maxHosts {
		return nil, fmt.Errorf("the routes name %d hosts, at most %d: use a wildcard or a second service", n, maxHosts)
	}

	return d, nil
}

func (d *Definitions) countHosts() (n int) {
	for _, r := range d.Routers {
		n += len(r.Hosts)
	}
	return n
}

// ParseRules returns the routers with a readable rule among labels that [Parse] refuses, so that their requests can be
// refused too. They have no middlewares and must not be served.
func ParseRules(labels map[string]string) *Definitions {
	// Parse reports the errors that are dropped here.
	d := &Definitions{Routers: map[string]*Router{}, Services: map[string]*Service{}}
	if wantTraefik(labels) {
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			if hasPrefixFold(key, httpPrefix) {
				_ = d.setLabel(key, strings.TrimSpace(labels[key]))
			}
		}
	}
	for site := range strings.SplitSeq(labels[HTTP], ",") {
		_ = d.addSite(strings.TrimSpace(site))
	}

	out := &Definitions{Routers: map[string]*Router{}}
	for _, name := range slices.Sorted(maps.Keys(d.Routers))[:min(len(d.Routers), maxRouters)] {
		r := d.Routers[name]
		rule, ok := widenRule(r.Rule)
		if !ok {
			continue
		}

		bare := &Router{Rule: rule, Priority: r.Priority, EntryPoints: []string{"http", "https"}}
		if r.setSchemes(EntryPoints{}) == nil {
			bare.EntryPoints = r.EntryPoints
			bare.TLS = r.TLS
		}

		_ = out.completeRouter(bare)
		if r.Priority == 0 {
			bare.Priority += len(r.Rule) - len(rule) // rank it as it was written
		}

		bare.Hosts = bare.Hosts[:min(len(bare.Hosts), maxHosts-out.countHosts())]
		out.Routers[name] = bare
	}

	return out
}

// ruleParts matches the matchers and parentheses of a rule, each with the negations before it.
var ruleParts = regexp.MustCompile("[!\\s]*(\\w+\\s*\\((`[^`]*`|\"[^\"]*\"|[\\s,])*\\)|\\()|\\)")

// widenRule replaces each unsupported matcher of a rule with one for all requests or, in a negated group, for none. It
// reports false if the rule is malformed, or would then take the requests of every site.
func widenRule(text string) (string, bool) {
	var open []string // the groups around a part, such as "!("
	wide := ruleParts.ReplaceAllStringFunc(text, func(part string) string {
		if part == ")" {
			open = open[:max(len(open)-1, 0)]
			return part
		}
		if strings.HasSuffix(part, "(") {
			open = append(open, part)
			return part
		}
		if _, err := httproute.ParseRule(part); err == nil {
			return part
		}

		if strings.Count(strings.Join(open, ""), "!")%2 == 1 {
			return "!PathPrefix(`/`)"
		}
		return "PathPrefix(`/`)"
	})

	rule, err := httproute.ParseRule(wide)
	anyRequest := &httproute.Request{Host: "any.invalid", Path: "/", Method: "GET"}
	return wide, err == nil && (wide == text || !rule.Match(anyRequest))
}

func (d *Definitions) setLabel(key, value string) error {
	switch lower := strings.ToLower(key); {
	case lower == enableLabel, key == Edge:
		_, err := parseBool(value)
		return err
	case key == RawPath:
		return decode(reflect.ValueOf(&d.RawPath), nil, value)
	case slices.Contains(discovery, lower):
		return nil
	case isForeign(lower), isTuning(strings.Split(key, ".")[1:]):
		d.Ignored = append(d.Ignored, key)
		return nil
	case hasPrefixFold(key, httpPrefix):
		return decode(reflect.ValueOf(d), strings.Split(key[len(httpPrefix):], "."), value)
	case strings.HasPrefix(lower, "traefik.tcp."), strings.HasPrefix(lower, "traefik.udp."):
		return errNotHTTP
	}
	return errors.New("the edge supports only the labels of Traefik 2 and 3 below traefik.http")
}

func checkEach[T any](section string, all map[string]*T, check func(*T) error) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if err := check(all[name]); err != nil {
			errs = append(errs, fmt.Errorf("labels %q: %w", httpPrefix+section+"."+name+".*", err))
		}
	}
	return errors.Join(errs...)
}

// addSite adds the router for one element of the label shoal.http. A site is served over HTTPS unless it starts with
// http://.
func (d *Definitions) addSite(site string) error {
	name := "http." + site // names in Traefik's labels have no dot
	router := &Router{Service: name, EntryPoints: []string{"https"}}
	if scheme, rest, ok := strings.Cut(site, "://"); ok {
		if !strings.EqualFold(scheme, "http") && !strings.EqualFold(scheme, "https") {
			return fmt.Errorf("scheme %q must be http or https", scheme)
		}

		router.EntryPoints[0] = scheme
		site = rest
	}

	service := &Service{}
	site, port, ok := strings.Cut(site, "=")
	if ok {
		if err := decode(reflect.ValueOf(&service.LoadBalancer.Server.Port), nil, port); err != nil {
			return err
		}
	}

	host, path, _ := strings.Cut(strings.TrimRight(site, "/"), "/")
	if _, err := strconv.Atoi(host); err == nil {
		return fmt.Errorf("the host name is missing, as in www.example.org=%s", host)
	}
	if strings.ContainsAny(path, "*?#") {
		return fmt.Errorf("path %q must be a plain prefix such as /api", "/"+path)
	}

	host, err := httproute.ParseHostPattern(host)
	if err != nil {
		return err
	}

	router.Rule = "Host(`" + host + "`)"
	if path != "" {
		router.Rule += fmt.Sprintf(" && (Path(%q) || PathPrefix(%q))", "/"+path, "/"+path+"/")
		// Rank it like the usual Traefik rule for this path, so that a longer path wins in either syntax.
		router.Priority = defaultPriority("Host(`"+host+"`) && PathPrefix(`/"+path+"`)", host)
	}

	d.Routers[name] = router
	d.Services[name] = service
	err = d.completeRouter(router)
	router.Paths = router.Paths[:min(1, len(router.Paths))]
	return err
}

package labels

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// completeRouter validates a router and fills in its defaults and derived fields.
func (d *Definitions) completeRouter(r *Router) error {
	if r.Rule == "" {
		return errors.New("the router needs a rule, such as Host(`www.example.org`)")
	}

	rule, err := httproute.ParseRule(r.Rule)
	if err != nil {
		return fmt.Errorf("rule: %w", err)
	}

	r.Priority = cmp.Or(r.Priority, defaultPriority(r.Rule, rule.Hosts...))
	r.Paths = rule.Paths
	r.OnlyHosts = rule.OnlyHosts
	if err := r.setSchemes(EntryPoints{}); err != nil && !errors.Is(err, errEntryPoint) {
		return err
	}

	return cmp.Or(r.setHosts(rule.Hosts), d.setService(r), trimProviders(r.Middlewares))
}

// wildcardPenalty exceeds the length of any rule.
const wildcardPenalty = 1 << 20

// defaultPriority returns the rule's length, as in Traefik. A rule with a wildcard ranks below all others, so that it
// takes no requests from a host that is named.
func defaultPriority(rule string, hosts ...string) int {
	if slices.ContainsFunc(hosts, httproute.IsWildcard) {
		return len(rule) - wildcardPenalty
	}
	return len(rule)
}

func (r *Router) setHosts(hosts []string) error {
	if r.TLS != nil {
		for _, domain := range r.TLS.Domains {
			for _, name := range append([]string{domain.Main}, domain.SANs...) {
				if name == "" {
					continue
				}

				host, err := httproute.ParseHostPattern(name)
				if err != nil {
					return fmt.Errorf("tls.domains: %w", err)
				}
				hosts = append(hosts, host)
			}
		}
	}

	slices.Sort(hosts)
	r.Hosts = slices.Compact(hosts)
	return nil
}

func (d *Definitions) setService(r *Router) (err error) {
	if r.Service == NoService || d.Services[r.Service] != nil {
		return nil
	}
	if lender, name, ok := strings.Cut(r.Service, "/"); ok {
		if lender == "" || name == "" {
			return fmt.Errorf("service %q must be NAME or SERVICE/NAME, such as shop_web/app", r.Service)
		}
		r.Lender, r.Service = lender, name
	}
	if r.Service != "" {
		r.Service, err = trimProvider(r.Service)
		return err
	}

	names := slices.Sorted(maps.Keys(d.Services))
	if len(names) > 1 {
		return fmt.Errorf("the router must name its service, one of %q", names)
	}

	r.Service = cmp.Or(names...)
	return nil
}

// trimProvider turns a reference such as Auth@swarm into a key of [Definitions].
func trimProvider(reference string) (string, error) {
	name, provider, ok := strings.Cut(strings.ToLower(reference), "@")
	if ok && provider != "docker" && provider != "swarm" {
		return "", fmt.Errorf("%q exists only in Traefik: the edge knows what services' labels define", reference)
	}
	return name, nil
}

// trimProviders turns references to middlewares into keys of [Definitions] or of a [File].
func trimProviders(references []string) (err error) {
	for i := range references {
		references[i] = strings.ToLower(references[i])
		if strings.HasSuffix(references[i], FileSuffix) {
			continue
		}

		references[i], err = trimProvider(references[i])
		if err != nil {
			return err
		}
	}
	return nil
}

func checkService(s *Service) error {
	server := &s.LoadBalancer.Server
	server.Scheme = strings.ToLower(server.Scheme)
	if !slices.Contains([]string{"", "http", "https", "h2c"}, server.Scheme) {
		return fmt.Errorf("scheme %q must be http, https or h2c", server.Scheme)
	}

	if check := s.LoadBalancer.HealthCheck; check != nil {
		if err := checkHealthCheck(check); err != nil {
			return fmt.Errorf("healthcheck: %w", err)
		}
	}

	sticky := s.LoadBalancer.Sticky
	if sticky == nil || sticky.Cookie == nil {
		return nil
	}

	cookie := sticky.Cookie
	cookie.SameSite = strings.ToLower(cookie.SameSite)
	if !slices.Contains([]string{"", "none", "lax", "strict"}, cookie.SameSite) {
		return fmt.Errorf("samesite %q must be none, lax or strict", cookie.SameSite)
	}

	return checkNames(cookie.Name)
}

func checkHealthCheck(c *httproute.HealthCheck) error {
	c.Mode = strings.ToLower(c.Mode)
	c.Scheme = strings.ToLower(c.Scheme)
	c.Method = strings.ToUpper(c.Method)
	target, err := url.Parse(c.Path)

	switch {
	case !slices.Contains([]string{"", "http", "grpc"}, c.Mode):
		return fmt.Errorf("mode %q must be http or grpc", c.Mode)
	case !slices.Contains([]string{"", "http", "https", "h2c"}, c.Scheme):
		return fmt.Errorf("scheme %q must be http, https or h2c", c.Scheme)
	case err != nil || target.Scheme != "" || target.Host != "" || c.Path == "" && c.Mode != "grpc":
		return fmt.Errorf("path %q is not a path such as /health", c.Path)
	case !httpguts.ValidHostHeader(c.Hostname):
		return fmt.Errorf("hostname %q is not a host name", c.Hostname)
	case c.Status != 0 && (c.Status < 200 || c.Status > 599):
		return fmt.Errorf("status %d must be from 200 to 599", c.Status)
	}
	return cmp.Or(checkNames(c.Method), checkHeaders(c.Headers))
}

func checkIPStrategy(s *httproute.IPStrategy) error {
	return require(s == nil || s.Depth >= 0 && s.IPv6Subnet >= 0 && s.IPv6Subnet <= 128,
		"ipstrategy needs a depth that is not negative, and an ipv6subnet of at most 128")
}

func checkMiddleware(m *httproute.Middleware) error {
	kinds := 0
	for _, field := range reflect.ValueOf(*m).Fields() {
		if !field.IsNil() {
			kinds++
		}
	}

	switch {
	case kinds != 1:
		return fmt.Errorf("a middleware must be of one kind, not %d: give each its own name", kinds)
	case m.AddPrefix != nil:
		return checkPrefixes(m.AddPrefix.Prefix)
	case m.StripPrefix != nil:
		return checkPrefixes(m.StripPrefix.Prefixes...)
	case m.BasicAuth != nil:
		return cmp.Or(checkUsers(m.BasicAuth.Users), checkNames(m.BasicAuth.HeaderField))
	case m.ForwardAuth != nil:
		return checkForwardAuth(m.ForwardAuth)
	case m.Headers != nil:
		return cmp.Or(checkHeaders(m.Headers.CustomRequestHeaders), checkHeaders(m.Headers.CustomResponseHeaders))
	case m.Chain != nil:
		members := m.Chain.Middlewares
		return cmp.Or(require(len(members) > 0, "chain needs middlewares"), trimProviders(members))
	case m.IPAllowList != nil:
		list := m.IPAllowList
		return cmp.Or(require(len(list.SourceRange) > 0, "ipallowlist needs a sourcerange"),
			checkIPStrategy(list.IPStrategy))
	case m.Buffering != nil:
		b := m.Buffering
		return require(min(b.MaxRequestBodyBytes, b.MemRequestBodyBytes, b.MaxResponseBodyBytes,
			b.MemResponseBodyBytes) >= 0, "the sizes of buffering must not be negative")
	case m.Retry != nil:
		return require(m.Retry.Attempts > 0, "retry needs attempts, such as 4")
	case m.ReplacePathRegex != nil:
		_, err := regexp.Compile(m.ReplacePathRegex.Regex)
		return cmp.Or(err, require(m.ReplacePathRegex.Regex != "", "replacepathregex needs a regex"))
	case m.Compress != nil:
		return require(m.Compress.MinResponseBodyBytes >= 0, "minresponsebodybytes must not be negative")
	case m.RateLimit != nil:
		limit := m.RateLimit
		return cmp.Or(require(limit.Average >= 0 && limit.Burst >= 0, "average and burst must not be negative"),
			checkIPStrategy(cmp.Or(limit.SourceCriterion, &httproute.SourceCriterion{}).IPStrategy))
	case m.RedirectScheme != nil:
		scheme := strings.ToLower(m.RedirectScheme.Scheme)
		m.RedirectScheme.Scheme = scheme
		return require(scheme == "http" || scheme == "https", fmt.Sprintf("scheme %q must be http or https", scheme))
	default:
		r := m.RedirectRegex
		_, err := regexp.Compile(r.Regex)
		return cmp.Or(err, require(r.Regex != "" && r.Replacement != "", "redirectregex needs regex and replacement"))
	}
}

func require(ok bool, message string) error {
	if !ok {
		return errors.New(message)
	}
	return nil
}

func checkPrefixes(prefixes ...string) error {
	for _, prefix := range prefixes {
		if !strings.HasPrefix(prefix, "/") {
			return fmt.Errorf("prefix %q must start with /", prefix)
		}
	}
	return require(len(prefixes) > 0, "stripprefix needs prefixes")
}

// checkUsers validates htpasswd lines. Its errors quote none, since one may hold a plain password.
func checkUsers(users []string) error {
	for i, line := range users {
		if !htpasswdLine().MatchString(line) {
			return fmt.Errorf("user %d is not NAME:HASH with a bcrypt, MD5 or SHA-1 hash: "+
				"create it with 'htpasswd -nB NAME', and write each $ as $$ in a Compose file", i+1)
		}
	}
	return require(len(users) > 0, "basicauth needs users")
}

var htpasswdLine = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(
		`^[^:]+:(\$2[abxy]\$[01]\d\$[./\w]{53}|\$(apr)?1\$[^$]{1,8}\$[./\w]{22}|\{SHA\}[+/\w]{27}=)$`)
})

func checkForwardAuth(f *httproute.ForwardAuth) error {
	u, err := url.Parse(f.Address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
		return fmt.Errorf("address %q is not a URL such as http://auth:9091/verify", f.Address)
	}
	if u.Port() != "" {
		if err := decode(reflect.ValueOf(new(uint16)), nil, u.Port()); err != nil {
			return err
		}
	}

	return checkNames(slices.Concat(f.AuthRequestHeaders, f.AuthResponseHeaders, f.AddAuthCookiesToResponse)...)
}

func checkHeaders(headers map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(headers)) {
		if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(headers[name]) {
			return fmt.Errorf("header %q has a character that HTTP does not allow", name)
		}
	}
	return nil
}

// checkNames validates optional names of headers or cookies.
func checkNames(names ...string) error {
	for _, name := range names {
		if name != "" && !httpguts.ValidHeaderFieldName(name) {
			return fmt.Errorf("name %q has a character that HTTP does not allow", name)
		}
	}
	return nil
}

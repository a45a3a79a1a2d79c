package httproute

import (
	"slices"
	"strings"
)

// IsExtended reports whether the route uses something that the edge of version 0.2.0 does not know. That edge would
// drop an unknown option without a word, and refuse its whole Config for an unknown middleware or matcher.
func (r *Route) IsExtended() bool {
	u := r.Upstream
	if r.RawPath || u.HealthCheck != nil || u.FlushInterval != 0 {
		return true
	}

	rule, _ := ParseRule(r.Rule) // a route without a rule is not served
	return rule.Extended || slices.ContainsFunc(r.Middlewares, Middleware.IsExtended)
}

// IsExtended is like [Route.IsExtended].
func (m Middleware) IsExtended() bool {
	return m.Buffering != nil || m.ReplacePathRegex != nil || m.Retry != nil ||
		m.ForwardAuth != nil && m.ForwardAuth.AddAuthCookiesToResponse != nil ||
		m.IPAllowList != nil && m.IPAllowList.IPStrategy != nil ||
		m.RateLimit != nil && m.RateLimit.SourceCriterion != nil
}

// WithoutExtensions returns c for the edge of version 0.2.0: the extended routes are blocked.
func (c *Config) WithoutExtensions() *Config {
	out := *c
	out.Routes = slices.Clone(c.Routes)
	for i, r := range out.Routes {
		if r.IsExtended() {
			out.Routes[i] = blockExtended(r)
		}
	}
	return &out
}

// blockExtended returns a blocked route that takes at least the requests of r. In place of an unknown matcher, it
// takes all requests for r's hosts.
func blockExtended(r Route) Route {
	blocked := Route{
		Name:     r.Name,
		Rule:     r.Rule,
		HTTP:     r.HTTP,
		HTTPS:    r.HTTPS,
		Upstream: Upstream{Services: r.Upstream.Services, Port: r.Upstream.Port, Scheme: r.Upstream.Scheme},
		Blocked:  true,
	}

	if rule, _ := ParseRule(r.Rule); rule.Extended {
		blocked.HTTP, blocked.HTTPS = true, true
		blocked.Rule = "Host(`" + strings.Join(rule.Hosts, "`,`") + "`)"
		if !rule.OnlyHosts || len(blocked.Rule) > maxRuleBytes {
			blocked.Rule = "PathPrefix(`/`)"
		}
	}

	return blocked
}

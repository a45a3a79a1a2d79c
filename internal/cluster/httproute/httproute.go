// Package httproute describes, as data, what the swarm's HTTP proxy serves. It is pure, and shared by managers, agents
// and the program shoal-edge.
//
// The data flows in this order: labels reads one service's labels; in the layer edge, routes combines all services into
// a [Config], process hands it to shoal-edge, and proxy serves it. Package acme orders the certificates.
package httproute

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/gap"
	"shoal.dev/shoal/internal/cluster/sleep"
)

// Paths that the edge serves itself, for every host name.
const (
	// ProbePath responds with [Config.Token], which shows that a name leads to this swarm.
	ProbePath = "/.well-known/shoal/edge"
	// ChallengePath, followed by a token, responds to an HTTP-01 challenge (RFC 8555).
	ChallengePath = "/.well-known/acme-challenge/"
	// ChallengeProbePath is [ProbePath] for port 80, of which a proxy such as Cloudflare's may pass only challenges.
	ChallengeProbePath = ChallengePath + "shoal-edge"
)

// Config holds everything that an edge needs. It is the same on all nodes, and immutable. A field that grows with the
// swarm needs its own in [Change].
type Config struct {
	// Routes are in order of precedence.
	Routes []Route
	// Backends holds the mesh addresses of the tasks that take new requests, by service name.
	Backends map[string][]netip.Addr
	// ExposedPorts holds the only exposed port of the backends that have one.
	ExposedPorts map[netip.Addr]uint16 `json:",omitempty"`
	// Services describes the keys of Backends, and Tasks the addresses.
	Services map[string]Service  `json:",omitempty"`
	Tasks    map[netip.Addr]Task `json:",omitempty"`
	// Canaries holds, by service name, the backends that are on trial.
	Canaries map[string]Canaries `json:",omitempty"`
	// Certificates and Challenges are keyed by host name.
	Certificates map[string]KeyPair
	Challenges   map[string]Challenge
	// Maintenance is keyed by stack. It has the stacks that are in maintenance, and those that are being restored.
	Maintenance map[string]Maintenance `json:",omitempty"`
	// Visitors is keyed by [VisitorID]. It and Console, the origin of the team's console, are set only while a route
	// has an [Access].
	Visitors map[string]Visitor `json:",omitempty"`
	Console  string             `json:",omitempty"`
	// TrustedProxies may name the client, in forwarding headers or with the PROXY protocol.
	TrustedProxies []netip.Prefix
	// Cloudflare holds the subnets of proxies that pass clients' headers on. Only what they add themselves counts.
	Cloudflare []netip.Prefix `json:",omitempty"`
	// AccessLog applies to the requests that belong to no service. LogAddresses keeps clients' addresses whole.
	AccessLog    LogMode `json:",omitempty"`
	LogAddresses bool    `json:",omitempty"`
	Token        string
}

// Service identifies a service in counts and logs.
type Service struct {
	ID        string
	Stack     string  `json:",omitempty"`
	AccessLog LogMode `json:",omitempty"`
	// Gap is set while requests wait for the service's next task.
	Gap gap.Gap `json:",omitzero"`
	// Sleep is set for a service that may sleep.
	Sleep sleep.Route `json:",omitzero"`
}

// Task identifies a backend in counts and logs.
type Task struct {
	ID   string
	Name string // SERVICE.SLOT
	// Version is a hash of the task's template.
	Version string
}

// Canaries names the backends of a service that are on trial, and the share of the requests that they get.
type Canaries struct {
	Share float64
	Addrs []netip.Addr
}

// Targets returns the ports of the tasks behind all routes. c may be nil.
func (c *Config) Targets() (targets []netip.AddrPort) {
	if c == nil {
		return nil
	}

	for _, r := range c.Routes {
		for _, service := range r.Upstream.Services {
			for _, addr := range c.Backends[service] {
				targets = append(targets, netip.AddrPortFrom(addr, r.Upstream.PortFor(c.ExposedPorts[addr])))
			}
		}
	}

	return targets
}

// WithoutBackends returns a copy of c without the lost addresses. c may be nil.
func (c *Config) WithoutBackends(lost map[netip.Addr]bool) *Config {
	if c == nil {
		return nil
	}

	out := *c
	out.Backends = map[string][]netip.Addr{}
	for service, addrs := range c.Backends {
		out.Backends[service] = slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return lost[a] })
	}

	return &out
}

// Route sends the requests that match a rule through middlewares to a service's tasks.
type Route struct {
	// Name is unique in a Config; see [OwnerOf].
	Name string
	// Rule is in the syntax of [ParseRule].
	Rule        string
	HTTP        bool         `json:",omitempty"`
	HTTPS       bool         `json:",omitempty"`
	Middlewares []Middleware `json:",omitempty"`
	Upstream    Upstream
	// RawPath passes a path's empty segments on.
	RawPath bool `json:",omitempty"`
	// Blocked makes the route respond with 503. Leaving out a route whose login is missing would pass its requests to
	// a broader route that has none.
	Blocked bool `json:",omitempty"`
	// Access comes with Blocked, so that an edge or a daemon that does not know it serves nothing on the route.
	Access Access `json:",omitzero"`
	// Preview is set for the routes of a preview. An edge that ignores it asks each request for the password.
	Preview Preview `json:",omitzero"`
}

// Preview describes the preview to which a route belongs.
type Preview struct {
	Stack string
	// HostSuffix is the end of all its host names, such as -pr-12.preview.example.org.
	HostSuffix string
	// CookieKey is set if the route's first middleware is the preview's login. It is part of the key of its cookies.
	CookieKey string `json:",omitempty"`
}

// OwnerOf returns the service whose labels define the route with this name, which is SERVICE/ROUTER.
func OwnerOf(route string) string {
	service, _, _ := strings.Cut(route, "/")
	return service
}

// Upstream describes how to reach the tasks behind a route.
type Upstream struct {
	// Services holds keys of [Config.Backends]. It is empty for a route that only redirects.
	Services []string
	Port     uint16
	Scheme   string  // "http", "https" or "h2c"
	Sticky   *Cookie `json:",omitempty"`
	// ReplaceHost sends the task's address as the Host header.
	ReplaceHost bool `json:",omitempty"`
	// PreferExposed makes Port a fallback for tasks without an exposed port. The tasks of an update may differ.
	PreferExposed bool `json:",omitempty"`

	HealthCheck *HealthCheck `json:",omitempty"`
	// FlushInterval is how long a part of a response may be held back: 0 for the default, and not at all if negative.
	FlushInterval Interval `json:",omitempty"`
}

// Interval is a duration that may be zero or negative.
type Interval time.Duration

// HealthCheck describes a request by which each edge finds the tasks that should get no others. Its fields are named
// like Traefik's options, and zero means the default.
type HealthCheck struct {
	Mode     string // "http" or "grpc"
	Scheme   string
	Port     uint16
	Method   string
	Path     string
	Hostname string
	Headers  map[string]string

	Status          int // the only status that passes; by default, 200 to 399 do
	FollowRedirects *bool

	Interval          time.Duration
	UnhealthyInterval time.Duration
	Timeout           time.Duration
}

// PortFor returns the port of a task whose only exposed port is the given one, or 0 for none.
func (u Upstream) PortFor(exposed uint16) uint16 {
	if u.PreferExposed && exposed != 0 {
		return exposed
	}
	return u.Port
}

// Cookie describes the cookie that keeps a client with one task.
type Cookie struct {
	Name     string
	Path     string
	Domain   string
	SameSite string
	MaxAge   int
	Secure   bool
	HTTPOnly bool
}

// KeyPair holds a certificate chain and its private key, in PEM.
type KeyPair struct {
	Chain string
	Key   string
}

// String describes the pair without revealing the key.
func (k KeyPair) String() string { return fmt.Sprintf("key pair (chain of %d bytes)", len(k.Chain)) }

// GoString keeps the key out of %#v.
func (k KeyPair) GoString() string { return k.String() }

// Challenge holds the response to an authority's pending challenge: Token and Response for HTTP-01, or ALPN for
// TLS-ALPN-01.
type Challenge struct {
	Token    string  `json:",omitempty"`
	Response string  `json:",omitempty"`
	ALPN     KeyPair `json:",omitzero"`
}

// Starting is the [Health.Problem] of a node that has not tried to start its edge yet.
const Starting = "the node has not received its routes yet"

// Health is a node's report on its edge.
type Health struct {
	// Problem is why the edge does not serve the current Config, or "".
	Problem string `json:",omitempty"`
	// Unreachable lists the routes none of whose tasks accepted the last connection.
	Unreachable []string `json:",omitempty"`
	// Unhealthy says, by route, how one of its tasks failed its last [HealthCheck].
	Unhealthy map[string]string `json:",omitempty"`
}

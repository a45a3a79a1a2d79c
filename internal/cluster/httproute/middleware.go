package httproute

import (
	"net/netip"
	"time"
)

// Middleware is one step between a route and its tasks. Exactly one field is set.
//
// The fields here and in the types below are named like Traefik's options, and package labels fills them by name. A
// new field is therefore a new accepted label, which package proxy must implement.
type Middleware struct {
	AddPrefix        *AddPrefix        `json:",omitempty"`
	BasicAuth        *BasicAuth        `json:",omitempty"`
	Buffering        *Buffering        `json:",omitempty"`
	Compress         *Compress         `json:",omitempty"`
	ForwardAuth      *ForwardAuth      `json:",omitempty"`
	Headers          *Headers          `json:",omitempty"`
	IPAllowList      *IPAllowList      `json:",omitempty" label:"ipwhitelist"`
	RateLimit        *RateLimit        `json:",omitempty"`
	RedirectRegex    *RedirectRegex    `json:",omitempty"`
	RedirectScheme   *RedirectScheme   `json:",omitempty"`
	ReplacePathRegex *ReplacePathRegex `json:",omitempty"`
	Retry            *Retry            `json:",omitempty"`
	StripPrefix      *StripPrefix      `json:",omitempty"`
	// Chain never occurs in a [Route], which holds the chain's members instead.
	Chain *Chain `json:",omitempty"`
}

// AddPrefix prepends a prefix to the path.
type AddPrefix struct{ Prefix string }

// StripPrefix removes the first matching prefix from the path.
type StripPrefix struct{ Prefixes []string }

// ReplacePathRegex rewrites the paths that match, in their escaped form.
type ReplacePathRegex struct {
	Regex       string
	Replacement string
}

// Buffering limits the sizes of bodies, and reads them before it passes them on. A maximum of 0 means none.
type Buffering struct {
	MaxRequestBodyBytes  int
	MemRequestBodyBytes  int
	MaxResponseBodyBytes int
	MemResponseBodyBytes int
}

// Retry makes up to Attempts connections for a request. The pauses grow from InitialInterval to twice that.
type Retry struct {
	Attempts        int
	InitialInterval Interval
}

// Chain names other middlewares.
type Chain struct{ Middlewares []string }

// IPAllowList refuses clients from other addresses.
type IPAllowList struct {
	SourceRange []netip.Prefix
	IPStrategy  *IPStrategy `json:",omitempty"`
}

// IPStrategy picks the client from the X-Forwarded-For of a trusted proxy: at Depth from the right, or else the last
// that is not in ExcludedIPs.
type IPStrategy struct {
	Depth       int
	ExcludedIPs []netip.Prefix
	IPv6Subnet  int // the bits of an IPv6 address that count
}

// BasicAuth requires a user name and password.
type BasicAuth struct {
	Users        []string // lines of an htpasswd file
	Realm        string
	HeaderField  string // the request header that receives the user's name
	RemoveHeader bool   // hides the Authorization header from the task
}

// ForwardAuth lets another server approve each request.
type ForwardAuth struct {
	Address             string
	AuthRequestHeaders  []string // the headers that the server sees; empty means all
	AuthResponseHeaders []string // copied from its approval to the request
	// AddAuthCookiesToResponse names the cookies of an approval that the client gets.
	AddAuthCookiesToResponse []string `json:",omitempty"`
	// TrustForwardHeader has no effect: [Config.TrustedProxies] decides whose headers count.
	TrustForwardHeader bool
	// Service is the key in [Config.Backends] if Address names a service of the swarm.
	Service string `label:"-"`
}

// Compress compresses responses.
type Compress struct {
	ExcludedContentTypes []string
	MinResponseBodyBytes int
}

// RateLimit allows each client Average requests per Period, and Burst at once. An Average of 0 means no limit.
type RateLimit struct {
	Average int
	Period  time.Duration
	Burst   int

	SourceCriterion *SourceCriterion `json:",omitempty"`
}

// SourceCriterion says what a [RateLimit] counts as one client.
type SourceCriterion struct{ IPStrategy *IPStrategy }

// RedirectRegex redirects the requests whose URL matches.
type RedirectRegex struct {
	Regex       string
	Replacement string
	Permanent   bool
}

// RedirectScheme redirects the requests that use another scheme.
type RedirectScheme struct {
	Scheme    string
	Port      uint16
	Permanent bool
}

// Headers sets request and response headers, and responds to CORS preflight requests.
type Headers struct {
	// An empty value removes the header.
	CustomRequestHeaders  map[string]string
	CustomResponseHeaders map[string]string

	AccessControlAllowCredentials bool
	AccessControlAllowHeaders     []string
	AccessControlAllowMethods     []string
	AccessControlAllowOriginList  []string
	AccessControlExposeHeaders    []string
	AccessControlMaxAge           int
	AddVaryHeader                 bool

	SSLRedirect          bool
	STSSeconds           int
	STSIncludeSubdomains bool
	STSPreload           bool
	ForceSTSHeader       bool

	BrowserXSSFilter        bool
	ContentSecurityPolicy   string
	ContentTypeNosniff      bool
	CustomFrameOptionsValue string
	FrameDeny               bool
	PermissionsPolicy       string
	ReferrerPolicy          string
}

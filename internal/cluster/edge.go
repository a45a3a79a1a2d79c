package cluster

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net/mail"
	"net/netip"
	"net/url"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/lib/reach"
)

// EdgeOwner is the Owner of the claims on [EdgePorts].
const EdgeOwner = "edge"

// EdgePorts returns the ports that the edge claims while it is enabled.
func EdgePorts() []HostPort { return []HostPort{{"tcp", 80}, {"tcp", 443}, {"udp", 443}} }

// EdgeSpec holds the user's settings of the edge.
type EdgeSpec struct {
	// Email is the contact of the ACME account.
	Email string
	// CA is the URL of the authority's ACME directory. CACert, in PEM, replaces the host's roots for reaching it.
	CA     string
	CACert string `json:",omitempty"`
	// Constraints select the nodes that serve. None means the managers.
	Constraints    []string       `json:",omitempty"`
	TrustedProxies []netip.Prefix `json:",omitempty"`
	// Before an order, the leader checks that the name leads to the edge. DNSServer replaces the host's resolver.
	SkipDNSCheck bool           `json:",omitempty"`
	DNSServer    netip.AddrPort `json:"DNSServer,omitzero"`

	// TraefikConfig names the config with the middlewares of Traefik's file provider.
	TraefikConfig string             `json:",omitempty"`
	EntryPoints   labels.EntryPoints `json:",omitzero"`

	// EABKeyID and the secret named EABSecret bind the ACME account to a customer of the authority.
	EABKeyID  string `json:",omitempty"`
	EABSecret string `json:",omitempty"`
	// TrustCloudflare lets [reach.CloudflareSubnets] name the client.
	TrustCloudflare bool `json:",omitempty"`

	// AccessLog is "" on an edge that is older than the log. LogAddresses keeps clients' addresses whole in it.
	AccessLog    httproute.LogMode `json:",omitempty"`
	LogAddresses bool              `json:",omitempty"`

	// From lists who may reach the edge.
	From reach.Sources `json:",omitempty"`
	// Skipped names the services that get the label shoal.edge=false whenever they lack that label. A request adds to
	// it.
	Skipped []string `json:",omitempty"`
}

// Edge holds the settings of the swarm's HTTP proxy. There is at most one. It is kept when the edge is disabled, so
// that the ACME account survives. AccountKey, RemovedGuards and ClosedRouters are its state part.
type Edge struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Enabled bool `json:",omitempty"`
	Spec    EdgeSpec
	// Token identifies this swarm's edges; see [httproute.ProbePath]. It is public.
	Token string
	// Borrowers is set by the upgrade from 0.7.0, and never grows.
	Borrowers []Borrower `json:",omitempty"`
	// AccountKey is the private key of the ACME account, in SEC 1 DER. It is empty until the first order.
	AccountKey    []byte         `json:",omitempty"`
	RemovedGuards []RemovedGuard `json:",omitempty"`
	ClosedRouters []ClosedRouter `json:",omitempty"`
}

// Borrower is a router that may use any stack's load balancer of that name, because it did before the upgrade.
type Borrower struct {
	// Service is the name of the service with the router.
	Service, Router, Balancer string
}

// RemovedGuard is a service that was removed outside a deploy, and whose checked routes would fall to wider ones. The
// edge responds with 503 there instead.
type RemovedGuard struct {
	Service FormerService
	Stack   string `json:",omitempty"`
	Routes  []ClosedRoute
}

// ClosedRoute is a router of a [RemovedGuard].
type ClosedRoute struct {
	Router, Rule string
	Priority     int
	// WiderService is the name of the service whose wider route would get the requests.
	WiderService string
}

// ClosedRouter is a router that has lost its load balancer, and would get another stack's of that name without that
// stack's checks. The edge responds with 503 instead.
type ClosedRouter struct {
	// Service is the name of the service with the router, and Definer of the one that had the load balancer.
	Service, Router, Balancer, Definer string
}

// Certificate holds the certificate of one host name, which is its ID, and the progress of the next order. It has no
// state part.
type Certificate struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	// Pair was issued by CA. These fields are zero until the first order succeeds.
	Pair     httproute.KeyPair `json:"Pair,omitzero"`
	CA       string            `json:",omitempty"`
	NotAfter time.Time         `json:"NotAfter,omitzero"`
	RenewAt  time.Time         `json:"RenewAt,omitzero"`

	// Challenge is set while the authority validates an order.
	Challenge httproute.Challenge `json:"Challenge,omitzero"`
	// Problem is why the last attempt failed, and what the user can do.
	Problem string `json:",omitempty"`
	// Failures counts consecutive failed orders. There is no further order before RetryAt.
	Failures int       `json:",omitempty"`
	RetryAt  time.Time `json:"RetryAt,omitzero"`
}

func (*Edge) Kind() Kind                 { return KindEdge }
func (*Edge) Key() string                { return SingletonID }
func (e *Edge) GetMeta() *swarm.Meta     { return &e.Meta }
func (e *Edge) GetStateVersion() *uint64 { return &e.StateVersion }
func (e *Edge) Clone() Object            { return deepCopy(e) }

func (*Certificate) Kind() Kind                 { return KindCertificate }
func (c *Certificate) Key() string              { return c.ID }
func (c *Certificate) GetMeta() *swarm.Meta     { return &c.Meta }
func (c *Certificate) GetStateVersion() *uint64 { return &c.StateVersion }
func (c *Certificate) Clone() Object            { return deepCopy(c) }

// MergeState implements [Object].
func (e *Edge) MergeState(from Object) {
	state := from.(*Edge)
	e.AccountKey, e.RemovedGuards, e.ClosedRouters = state.AccountKey, state.RemovedGuards, state.ClosedRouters
}

// MergeState does nothing, because the record has no state part.
func (*Certificate) MergeState(Object) {}

// String describes the record without revealing the key.
func (e *Edge) String() string { return fmt.Sprintf("edge (enabled: %v)", e.Enabled) }

// GoString keeps the key out of %#v.
func (e *Edge) GoString() string { return e.String() }

// Issued reports whether there is a certificate, valid or not.
func (c *Certificate) Issued() bool { return c.Pair.Chain != "" }

// Selects reports whether the node should serve the edge.
func (s *EdgeSpec) Selects(n *Node) bool {
	for _, expr := range s.Constraints {
		if c, err := ParseConstraint(expr); err != nil || !c.Match(n) {
			return false
		}
	}
	return len(s.Constraints) > 0 || n.Spec.Role == swarm.NodeRoleManager
}

// maxEdgeListLen bounds the constraints and the trusted proxies, which are checked for each node and each request.
const maxEdgeListLen = 1000

// maxEntryPoints bounds the names that are compared with those of each router.
const maxEntryPoints = 100

// Validate checks the settings. Errors are InvalidArgument.
func (s *EdgeSpec) Validate() error {
	if a, err := mail.ParseAddress(s.Email); err != nil || a.Address != s.Email {
		return invalidArgument("invalid email %q: give an address such as ops@example.org", s.Email)
	}
	if u, err := url.Parse(s.CA); err != nil || u.Scheme != "https" || u.Hostname() == "" {
		return invalidArgument("invalid CA %q: give the https:// URL of its ACME directory", s.CA)
	}
	if s.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.CACert)) {
		return invalidArgument("invalid CA certificate: give a PEM file with a line -----BEGIN CERTIFICATE-----")
	}
	if s.AccessLog != "" && !s.AccessLog.IsValid() {
		return invalidArgument("invalid mode %q of the access log: give all, errors or off", s.AccessLog)
	}
	if (s.EABKeyID == "") != (s.EABSecret == "") {
		return invalidArgument("an external account needs both --eab-kid, with the key's ID, " +
			"and --eab-secret, with a secret that holds the HMAC key")
	}
	if max(len(s.Constraints), len(s.TrustedProxies)) > maxEdgeListLen {
		return invalidArgument("the edge has %d constraints and %d trusted proxies: give at most %d of each",
			len(s.Constraints), len(s.TrustedProxies), maxEdgeListLen)
	}

	if n := len(s.EntryPoints.HTTP) + len(s.EntryPoints.HTTPS); n > maxEntryPoints {
		return invalidArgument("the edge has %d entry points: give at most %d", n, maxEntryPoints)
	}
	if err := s.EntryPoints.Validate(); err != nil {
		return invalidArgument("%s", err)
	}

	for _, expr := range s.Constraints {
		if _, err := ParseConstraint(expr); err != nil {
			return invalidArgument("invalid constraint %q: %s", expr, err)
		}
	}

	return nil
}

// WantsEdge reports whether the service is behind the edge whenever that is enabled.
func (s *Service) WantsEdge() bool { return labels.WantEdge(s.Spec.Labels) }

// PublishesOnMesh reports whether the service publishes a port on the routing mesh.
func (s *Service) PublishesOnMesh() bool { return publishesOnMesh(&s.Spec) }

// CheckEdgeLabels returns an error if no edge can serve the service as its labels ask, whatever its settings.
func CheckEdgeLabels(spec *swarm.ServiceSpec) error {
	if labels.WantEdge(spec.Labels) && UsesNetwork(&spec.TaskTemplate, HostNetwork) {
		return errors.New("the edge cannot reach tasks on the host's network: use another network")
	}

	_, err := labels.Parse(spec.Labels)
	return err
}

// CheckLabels is like [CheckEdgeLabels], and also refuses what these settings lack.
func (s *EdgeSpec) CheckLabels(spec *swarm.ServiceSpec) error {
	if err := CheckEdgeLabels(spec); err != nil {
		return err
	}

	defs, _ := labels.Parse(spec.Labels) // checked above
	if names := defs.FileReferences(); len(names) > 0 && s.TraefikConfig == "" {
		return fmt.Errorf("middleware %q is in Traefik's file: store that with 'shoal config create', "+
			"and name it with 'shoal edge enable --traefik-config CONFIG'", names[0])
	}

	return defs.UseEntryPoints(s.EntryPoints)
}

// validateSites checks the label shoal.http. Traefik's labels are mere text until the edge is enabled.
func validateSites(s *swarm.ServiceSpec) error {
	sites, ok := s.Labels[labels.HTTP]
	if !ok {
		return nil
	}
	if _, err := labels.Parse(map[string]string{labels.HTTP: sites}); err != nil {
		return invalidArgument("%s", err)
	}
	return nil
}

// EdgeStatus is the API's description of the edge.
type EdgeStatus struct {
	Enabled bool
	Spec    EdgeSpec
	Nodes   []EdgeNode
	Routes  []EdgeRoute
	// Warnings name the parts of Spec.TraefikConfig that have no effect.
	Warnings []string `json:",omitempty"`
}

// EdgeNode describes a node that should serve the edge.
type EdgeNode struct {
	ID       string
	Hostname string
	Problem  string `json:",omitempty"`
}

// EdgeRoute describes one host name of a route.
type EdgeRoute struct {
	Name     string
	Rule     string
	Host     string // "~" and the pattern for HostRegexp, and "*" if the rule names none
	Path     string
	Service  string
	Port     uint16 // 0 if the route has no tasks behind it
	Running  uint64
	Desired  uint64
	Problems []string `json:",omitempty"`
	// RequiresSignIn and InMaintenance say whether the edge asks for the team's sign-in, or shows a maintenance page.
	RequiresSignIn bool `json:",omitempty"`
	InMaintenance  bool `json:",omitempty"`
	// HasOpenPaths means that the sign-in has exceptions.
	HasOpenPaths bool `json:",omitempty"`
	// Certificate is one of the constants below.
	Certificate string
	NotAfter    time.Time `json:",omitzero"`
	// CertificateSource is [CertificateOrdered], [CertificateOwn], or "" if the host gets no certificate.
	CertificateSource string `json:",omitempty"`
	// CertificateProblem is the start of one of Problems, or "".
	CertificateProblem string `json:",omitempty"`
	// NextOrder is when a certificate is renewed, or a failed order is tried again.
	NextOrder time.Time `json:",omitzero"`
	// Issuer and CertificateSecret describe an own certificate.
	Issuer            string `json:",omitempty"`
	CertificateSecret string `json:",omitempty"`
}

// The sources of a route's certificate.
const (
	CertificateOrdered = "ordered"
	CertificateOwn     = "own"
)

// The states of a route's certificate.
const (
	CertificateNone       = "none" // the route serves only HTTP
	CertificateSelfSigned = "self-signed"
	CertificateWaiting    = "waiting"
	CertificateValid      = "valid"
	CertificateExpired    = "expired"
)

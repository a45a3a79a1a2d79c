package cluster

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// labelDNS is a service label with the comma-separated names under which the swarm publishes its addresses.
const labelDNS = "shoal.dns"

// The providers of a [DNSZone].
const (
	ProviderCloudflare = "cloudflare"
	ProviderRFC2136    = "rfc2136"
	ProviderRoute53    = "route53"
	ProviderWebhook    = "webhook"
)

const (
	defaultDNSTTL = time.Minute
	minDNSTTL     = 4 * time.Second
	// minCloudflareTTL is the least that Cloudflare takes in all its plans.
	minCloudflareTTL = time.Minute
	// MaxDNSTTL is the highest TTL of a zone.
	MaxDNSTTL = time.Hour
	// MaxSiteAddresses is the most addresses that a swarm publishes under one name.
	MaxSiteAddresses = 16
	// maxSiteLength keeps a lease within one TXT string.
	maxSiteLength = 32
	// maxDNSNameLength leaves room for the label of a lease or an ACME challenge.
	maxDNSNameLength   = 237
	maxNamesPerService = 100
)

// DNSZoneSpec holds the user's settings of a DNS zone.
type DNSZoneSpec struct {
	Name     string
	Provider string
	// Server is HOST:PORT for rfc2136, a URL for webhook, and the optional ID of the hosted zone for route53. For
	// cloudflare it optionally replaces the URL of the API.
	Server string `json:",omitempty"`
	// Secret names the secret with the TSIG key or the API token. Its latest version is used.
	Secret string `json:",omitempty"`
	// Site is this swarm's name among those that share the zone.
	Site string
	// Addresses lists the addresses to publish, or host names that have them. If empty, the nodes' are published.
	Addresses []string `json:",omitempty"`
	// TTL is the records' time to live. It also bounds how long the addresses of a lost site stay.
	TTL time.Duration
	// Standby makes the swarm publish its addresses only while no other cluster serves the name.
	Standby bool `json:",omitempty"`
}

// DNSZone is a zone in which the swarm may change records. Its ID is its name, and Published its state part.
type DNSZone struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec DNSZoneSpec
	// Published lists the names that may have records of this swarm, sorted, so that any leader can withdraw them.
	Published []string `json:",omitempty"`
}

func (*DNSZone) Kind() Kind                 { return KindDNSZone }
func (z *DNSZone) Key() string              { return z.ID }
func (z *DNSZone) GetMeta() *swarm.Meta     { return &z.Meta }
func (z *DNSZone) GetStateVersion() *uint64 { return &z.StateVersion }
func (z *DNSZone) Clone() Object            { return deepCopy(z) }

// MergeState implements [Object].
func (z *DNSZone) MergeState(from Object) { z.Published = from.(*DNSZone).Published }

// Normalize checks the settings, fills in defaults and gives names their canonical form. Errors are InvalidArgument.
func (s *DNSZoneSpec) Normalize() (err error) {
	s.Name, err = ParseZoneName(s.Name)
	if err != nil {
		return err
	}

	s.Site = strings.ToLower(cmp.Or(s.Site, "default"))
	if len(s.Site) > maxSiteLength || !dnsName.MatchString(s.Site) {
		return invalidArgument("invalid site %q: use up to %d letters, digits and hyphens", s.Site, maxSiteLength)
	}

	s.TTL = cmp.Or(s.TTL, defaultDNSTTL)
	if s.TTL < minDNSTTL || s.TTL > MaxDNSTTL || s.TTL%time.Second != 0 {
		return invalidArgument("invalid TTL %s: use whole seconds from %s to %s", s.TTL, minDNSTTL, MaxDNSTTL)
	}

	return cmp.Or(s.normalizeProvider(), s.normalizeAddresses())
}

func (s *DNSZoneSpec) normalizeProvider() error {
	s.Provider = strings.ToLower(s.Provider)
	switch s.Provider {
	case ProviderRFC2136:
		if s.Server == "" || s.Secret == "" {
			return invalidArgument("provider rfc2136 needs --server with the zone's primary server, " +
				"and --secret with a secret that holds the output of tsig-keygen")
		}
		return s.normalizeServer()
	case ProviderCloudflare:
		return s.checkCloudflare()
	case ProviderWebhook:
		if !isPlainURL(s.Server) {
			return invalidArgument("provider webhook needs --server with a URL such as http://127.0.0.1:8888, " +
				"without a password or a query")
		}
	case ProviderRoute53:
	default:
		return invalidArgument("invalid provider %q: use --provider cloudflare, rfc2136, route53 or webhook",
			s.Provider)
	}

	if s.Secret != "" {
		return invalidArgument(`provider %s has its own credentials and takes no secret: use --secret ""`, s.Provider)
	}
	return nil
}

func (s *DNSZoneSpec) checkCloudflare() error {
	switch {
	case s.Secret == "":
		return invalidArgument("provider cloudflare needs --secret with a secret that holds an API token")
	case s.Server != "" && !isPlainURL(s.Server):
		return invalidArgument(`invalid server %q for provider cloudflare: use --server "", or the URL of its API`,
			s.Server)
	case s.TTL < minCloudflareTTL:
		return invalidArgument("invalid TTL %s: provider cloudflare needs at least %s", s.TTL, minCloudflareTTL)
	}
	return nil
}

// isPlainURL reports whether text is a URL for HTTP or HTTPS, without a password or a query.
func isPlainURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" &&
		!strings.ContainsAny(text, "@?#")
}

func (s *DNSZoneSpec) normalizeServer() error {
	host, port, err := net.SplitHostPort(s.Server)
	if err != nil {
		host, port = strings.Trim(s.Server, "[]"), "53"
	}

	host, err = httproute.ParseHost(host)
	if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || n == 0 {
		return invalidArgument("invalid server %q: give HOST or HOST:PORT, such as 192.0.2.53", s.Server)
	}

	s.Server = net.JoinHostPort(host, port)
	return nil
}

func (s *DNSZoneSpec) normalizeAddresses() error {
	s.Addresses = splitNames(strings.Join(s.Addresses, ","))
	if len(s.Addresses) > MaxSiteAddresses {
		return invalidArgument("%d addresses are too many: give at most %d", len(s.Addresses), MaxSiteAddresses)
	}

	for i, text := range s.Addresses {
		host, err := httproute.ParseHost(text)
		if addr, _ := netip.ParseAddr(host); err != nil || !addr.IsGlobalUnicast() && !isDomain(host) {
			return invalidArgument("invalid address %q: give an IP address that clients can reach, "+
				"or the host name of a load balancer", text)
		}
		s.Addresses[i] = host
	}

	return nil
}

// isDomain tells a parsed host name from an IP address, including a mistyped one.
func isDomain(host string) bool {
	return !strings.Contains(host, ":") && strings.Trim(host, "0123456789.") != ""
}

func splitNames(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// ParseZoneName returns the ID of the zone with this name.
func ParseZoneName(text string) (string, error) {
	name, err := httproute.ParseHost(text)
	if err != nil || !isDomain(name) {
		return "", invalidArgument("invalid zone %q: give a domain such as example.org", text)
	}
	return name, nil
}

// DNSNames returns the names in the service's label shoal.dns, sorted.
func (s *Service) DNSNames() []string {
	names, _ := parseDNSNames(s.Spec.Labels[labelDNS]) // an older version stored the label unchecked
	return names
}

func validateDNSNames(s *swarm.ServiceSpec) error {
	_, err := parseDNSNames(s.Labels[labelDNS])
	return err
}

func parseDNSNames(list string) (names []string, err error) {
	texts := splitNames(list)
	if len(texts) > maxNamesPerService {
		return nil, invalidArgument("%d names in --dns-name (label %s) are too many: give at most %d, or a wildcard",
			len(texts), labelDNS, maxNamesPerService)
	}

	for _, text := range texts {
		name, err := httproute.ParseHostPattern(text)
		if err != nil || !isDomain(name) || !strings.Contains(name, ".") || len(name) > maxDNSNameLength {
			return nil, invalidArgument("invalid name %q in --dns-name (label %s): "+
				"give a full name such as www.example.org or *.example.org", text, labelDNS)
		}
		names = append(names, name)
	}

	slices.Sort(names)
	return slices.Compact(names), nil
}

// DNSStatus is the API's description of the swarm's zones and names.
type DNSStatus struct {
	Zones []DNSZoneSpec
	Names []DNSName
}

// DNSName describes a name as the leader last saw it in its zone.
type DNSName struct {
	Name  string
	Sites []DNSSite
	// Unleased lists the name's addresses that belong to no site. They are never removed.
	Unleased []string `json:",omitempty"`
	Problem  string   `json:",omitempty"`
	// Proxied is set if resolvers get the addresses of Cloudflare's proxy instead.
	Proxied bool `json:",omitempty"`
}

// DNSSite describes one site's lease on a name.
type DNSSite struct {
	Site string
	Self bool
	// Addresses lists those of the site's addresses that the name has.
	Addresses []string
	// State is one of the constants below.
	State string
	// Unchanged is the time since the leader first saw the lease as it is.
	Unchanged time.Duration
	// Standby is set if the site serves the name only while no other site does.
	Standby bool `json:",omitempty"`
	// TookOver is set while the name is this standby's.
	TookOver bool `json:",omitempty"`
	// HasData is set if this standby's stack has writable volumes. It then keeps the name until a user reclaims it.
	HasData bool `json:",omitempty"`
}

// FindTakeover returns the standby that has taken the name over, if there is one.
func (n DNSName) FindTakeover() (DNSSite, bool) {
	if i := slices.IndexFunc(n.Sites, func(s DNSSite) bool { return s.TookOver }); i >= 0 {
		return n.Sites[i], true
	}
	return DNSSite{}, false
}

// The states of a lease.
const (
	LeaseRenewed = "renewed"
	LeaseFound   = "found"   // this leader has not seen a renewal yet
	LeaseIdle    = "idle"    // the site runs no task for the name
	LeaseWaiting = "waiting" // the site's tasks run, but the name is another site's
	LeaseExpired = "expired"
)

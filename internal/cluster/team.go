package cluster

import (
	"cmp"
	"crypto/x509"
	"net"
	"net/mail"
	"net/url"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/tokentext"
	"shoal.dev/shoal/internal/lib/reach"
)

// The kinds of record behind a team's console. They have no state part.
const (
	KindConsole Kind = "console" // at most one
	KindAccount Kind = "account"
	KindSession Kind = "session"
	KindAudit   Kind = "audit"
)

const (
	// ConsoleOwner is the Owner of the claim on the console's port.
	ConsoleOwner = "console"
	// DefaultConsolePort is the TCP port on which managers serve a team's console.
	DefaultConsolePort = 8443
	// SessionLifetime is how long a sign-in lasts.
	SessionLifetime = 24 * time.Hour
	// CallbackPath is where an OIDC provider sends the browser back to.
	CallbackPath = "/auth/callback"

	// GroupPrefix and MailPrefix start the names of accounts that give roles to an OIDC provider's users.
	GroupPrefix = "group:"
	MailPrefix  = "mail:"
	// TokenPrefix and CIPrefix start the names of the accounts of tokens, and of pipelines that show a JWT.
	TokenPrefix = "token:"
	CIPrefix    = "ci:"

	maxAccountName = 256
)

// Console holds the settings of a team's console. It is kept while the console is off.
type Console struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Enabled bool `json:",omitempty"`
	Spec    ConsoleSpec
	// ServesAPI opens the API, the registry and the hooks beside the page.
	ServesAPI bool `json:",omitempty"`
	// CA is made for the first self-signed listener, and lasts until the console is stopped.
	CA ConsoleCA `json:"CA,omitzero"`
	// RequiresSecondFactor makes every user with a password enroll one. It is not part of Spec, which an older client
	// replaces as a whole.
	RequiresSecondFactor bool `json:",omitempty"`
}

// ConsoleSpec holds the user's settings of a team's console.
type ConsoleSpec struct {
	Host string
	Port uint16
	// CertSecret names the secret with the certificate chain and its key, in PEM. If empty, the edge orders them.
	CertSecret string `json:",omitempty"`
	// SelfSigned has each manager sign its certificate with [Console.CA] instead.
	SelfSigned bool     `json:",omitempty"`
	OIDC       OIDCSpec `json:"OIDC,omitzero"`
	// From lists who may reach the console.
	From reach.Sources `json:",omitempty"`
}

// OIDCSpec describes an OpenID Connect provider. The zero value means none.
type OIDCSpec struct {
	Issuer   string
	ClientID string
	// Secret names the secret that holds the client secret. A public client has none.
	Secret string `json:",omitempty"`
	// GroupsClaim names the claim that lists a person's groups; "" means "groups".
	GroupsClaim string `json:",omitempty"`
	// CACert, in PEM, replaces the host's roots for reaching the provider.
	CACert string `json:",omitempty"`
	// Scopes are separated by blanks; "" chooses them by what the provider lists.
	Scopes string `json:",omitempty"`
	// TrustMail takes every mail address from the provider as verified.
	TrustMail bool `json:",omitempty"`
}

// CITrust says whose JWTs stand for an account ci:NAME.
type CITrust struct {
	Issuer string
	// Claims must all match exactly.
	Claims map[string]string
	// CACert, in PEM, replaces the host's roots for reaching the issuer.
	CACert string `json:",omitempty"`
}

// Account gives roles to a user with a password, to the provider's users with a group or mail address, to a token or
// to a pipeline. Its ID is its name; see [ParseAccountName]. The API serves only [AccountStatus] and [TokenStatus].
type Account struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Grants       []Grant `json:",omitempty"`
	PasswordHash string  `json:",omitempty"`
	// Invitation is the [HashToken] of the key that sets the password, once and until InvitedUntil.
	Invitation   string    `json:",omitempty"`
	InvitedUntil time.Time `json:"InvitedUntil,omitzero"`
	// SecondFactor outlasts a new invitation.
	SecondFactor *SecondFactor `json:",omitempty"`

	// CreatedBy names who has made the token, the user's last invitation, or the grant. ExpiresAt outlasts a token's
	// session.
	CreatedBy string    `json:",omitempty"`
	ExpiresAt time.Time `json:"ExpiresAt,omitzero"`
	CI        *CITrust  `json:",omitempty"`
	// CreatorAccount is the account that gave CreatedBy the admin role, such as a group. It is empty for a user of a
	// manager's own API.
	CreatorAccount string `json:",omitempty"`
}

// Session is a sign-in to the team's listener. Its ID is the [HashToken] of a browser's cookie or a [Token]'s secret.
type Session struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	// Name is a user's name or, after a sign-in by OIDC, the verified mail address or else USER:SUBJECT.
	Name string
	OIDC bool `json:",omitempty"`
	// Accounts names the accounts whose current roles apply.
	Accounts []string
	EndsAt   time.Time
	// Bearer marks the session of a [Token], which opens the API but not the console.
	Bearer bool `json:",omitempty"`
	// Code marks the one-time code of `shoal context login`, which opens nothing.
	Code bool `json:",omitempty"`
	// SiteKey signs the codes and cookies with which a browser's session enters sites.
	SiteKey string `json:",omitempty"`
}

// Audit records who changed one object, at CreatedAt. IDs sort by age.
type Audit struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Who    string
	Via    string // how Who was identified, such as "socket" or "password"
	Action string // a verb, such as "create" or "scale"
	Object Kind
	Name   string `json:",omitempty"`
	Stack  string `json:",omitempty"`
	// Detail summarizes the change. It has no values of variables, labels, configs or secrets.
	Detail string `json:",omitempty"`
	// Share names the share of a full log that the entry counts toward, if that is not the share of Who.
	Share string `json:",omitempty"`
}

// AuditQuery selects audit entries. Zero fields select all.
type AuditQuery struct {
	Stack  string
	Who    string
	Since  time.Time
	Before string // the ID of the last entry of the previous page
	Limit  int
}

// Team is the API's description of a team's console.
type Team struct {
	Enabled bool
	Spec    ConsoleSpec
	// Problems explains why browsers may not reach the console.
	Problems []string
	// Ordering is true until the edge has the console's first certificate.
	Ordering bool
	// Accounts lists all but the tokens.
	Accounts []AccountStatus
	// Addresses lists the listener as HOST:PORT while it serves the API.
	Addresses []string `json:",omitempty"`
	// CACert, in PEM, and its Pin are set while the listener is self-signed.
	CACert string `json:",omitempty"`
	Pin    string `json:",omitempty"`
	// RequiresSecondFactor is true if every user with a password needs a second factor.
	RequiresSecondFactor bool `json:",omitempty"`
}

// AccountStatus describes an account without its keys.
type AccountStatus struct {
	Name   string
	Grants []Grant
	SignIn string // "password", "invited", "invitation expired", "OIDC" or "CI"
	// SignedIn lists the people whose sessions have roles from the account.
	SignedIn []string
	CI       *CITrust `json:",omitempty"`
	// HasSecondFactor is true if the user's password works only with a code.
	HasSecondFactor bool `json:",omitempty"`
}

// AccountRequest names an account to change. Each operation reads only the fields that it needs.
type AccountRequest struct {
	Name  string
	Roles []string `json:",omitempty"`
	// Invitation is the [HashToken] of a key that the caller chose, so that a repeated request has the same result.
	Invitation string   `json:",omitempty"`
	CI         *CITrust `json:",omitempty"`
	// SafePolicy says whether the stacks that the roles deploy get the safe policy, if they have none. If it is unset,
	// a new stack gets that policy with its first operator.
	SafePolicy *bool `json:",omitempty"`
}

// SignIn asks the leader for a session, for a person whom a manager has identified.
type SignIn struct {
	Session Session
	// Version is that of the record that the manager checked: the Account or, for OIDC, the Console.
	Version uint64
	// PasswordHash, if set, replaces the account's invitation.
	PasswordHash string `json:",omitempty"`
	// FactorUse is set if the manager has checked a second factor. SecondFactor then replaces the account's, so that
	// the code is spent.
	FactorUse    FactorUse     `json:",omitempty"`
	SecondFactor *SecondFactor `json:",omitempty"`
	// From, if set, is the ID of the session whose person signs in: a browser's for a one-time code, and the code's
	// for a bearer.
	From string `json:",omitempty"`
	// Trusts holds, for a CI's job, what the manager has checked for each of the session's accounts.
	Trusts []CITrust `json:",omitempty"`
}

// HashToken returns the form in which a random token is stored.
func HashToken(token string) string { return tokentext.Hash(token) }

// ParseAccountName returns an account's ID: USER, group:GROUP, mail:ADDRESS, token:NAME or ci:NAME. Only groups are
// case-sensitive.
func ParseAccountName(text string) (string, error) {
	text = strings.TrimSpace(text)
	name := LowerASCII(text)
	if len(text) > maxAccountName || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return "", invalidArgument("invalid name %.40q: use at most %d printable characters", text, maxAccountName)
	}

	if group, ok := strings.CutPrefix(name, GroupPrefix); ok && group != "" {
		return GroupPrefix + strings.TrimSpace(text[len(GroupPrefix):]), nil
	}
	if address, ok := strings.CutPrefix(name, MailPrefix); ok {
		if a, err := mail.ParseAddress(address); err == nil && a.Address == address && !strings.Contains(name, "*") {
			return name, nil
		}
	}

	bare, ok := strings.CutPrefix(name, TokenPrefix)
	if !ok {
		bare = strings.TrimPrefix(name, CIPrefix)
	}
	if bare == "" || bare[0] == '-' || strings.Trim(bare, nameCharacters+"@+") != "" {
		return "", invalidArgument("invalid name %q: give USER (a-z0-9._-+@), group:GROUP or mail:ADDRESS", text)
	}

	return name, nil
}

// LowerASCII lowers only A to Z. Unicode's rules would turn other people's names, with a Kelvin sign, into ours.
func LowerASCII(name string) string {
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII {
			return r
		}
		return unicode.ToLower(r)
	}, name)
}

// IsUser reports whether the account signs in with a password.
func (a *Account) IsUser() bool { return !strings.Contains(a.ID, ":") }

// Status describes the account for the API.
func (a *Account) Status(now time.Time) AccountStatus {
	status := AccountStatus{Name: a.ID, Grants: a.Grants, SignIn: "invitation expired"}
	status.HasSecondFactor = a.SecondFactor != nil
	switch {
	case a.CI != nil:
		status.CI = a.CI
		status.SignIn = "CI"
	case !a.IsUser():
		status.SignIn = "OIDC"
	case a.PasswordHash != "":
		status.SignIn = "password"
	case now.Before(a.InvitedUntil):
		status.SignIn = "invited"
	}
	return status
}

// String describes the record without revealing its hashes.
func (a *Account) String() string { return "account " + a.ID }

// GoString keeps the hashes out of %#v.
func (a *Account) GoString() string { return a.String() }

// String describes the record without revealing its key.
func (s *Session) String() string { return "session of " + s.Name }

// GoString keeps the key out of %#v.
func (s *Session) GoString() string { return s.String() }

// Via returns how the person signed in.
func (s *Session) Via() string {
	switch {
	case s.IsToken():
		return "token"
	case s.IsPipeline():
		return "CI"
	case s.OIDC:
		return "OIDC"
	}
	return "password"
}

// HostPort returns the port that the console claims.
func (s *ConsoleSpec) HostPort() HostPort { return HostPort{"tcp", uint32(s.Port)} }

// Address returns the console's HOST:PORT.
func (s *ConsoleSpec) Address() string { return net.JoinHostPort(s.Host, strconv.Itoa(int(s.Port))) }

// Origin returns the console's URL as browsers send it in the Origin header.
func (s *ConsoleSpec) Origin() string { return "https://" + strings.TrimSuffix(s.Address(), ":443") }

// InvitationLink returns the link by which a user chooses a password. Browsers send a fragment to no server.
func (s *ConsoleSpec) InvitationLink(key string) string { return s.Origin() + "/#invite=" + key }

// Normalize checks the settings and fills in defaults. Errors are InvalidArgument.
func (s *ConsoleSpec) Normalize() error {
	host, err := httproute.ParseHost(s.Host)
	if err != nil || host == "" {
		return invalidArgument("invalid host %q: give a name such as console.example.org, not a URL", s.Host)
	}

	if s.SelfSigned && s.CertSecret != "" {
		return invalidArgument("the console has one certificate: give --self-signed or --cert-secret, not both")
	}

	s.Host = host
	s.Port = cmp.Or(s.Port, DefaultConsolePort)
	if s.OIDC == (OIDCSpec{}) {
		return nil
	}

	switch u, err := url.Parse(s.OIDC.Issuer); {
	case err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil:
		return invalidArgument("invalid OIDC issuer %q: give its https:// URL with --oidc-issuer", s.OIDC.Issuer)
	case s.OIDC.ClientID == "":
		return invalidArgument("the OIDC client ID is missing: give it with --oidc-client-id")
	case s.OIDC.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(s.OIDC.CACert)):
		return invalidArgument("invalid CA certificate: give a PEM file with a line -----BEGIN CERTIFICATE-----")
	}

	return nil
}

func (*Console) Kind() Kind                 { return KindConsole }
func (*Console) Key() string                { return SingletonID }
func (c *Console) GetMeta() *swarm.Meta     { return &c.Meta }
func (c *Console) GetStateVersion() *uint64 { return &c.StateVersion }
func (c *Console) Clone() Object            { return deepCopy(c) }
func (*Console) MergeState(Object)          {}

func (*Account) Kind() Kind                 { return KindAccount }
func (a *Account) Key() string              { return a.ID }
func (a *Account) GetMeta() *swarm.Meta     { return &a.Meta }
func (a *Account) GetStateVersion() *uint64 { return &a.StateVersion }
func (a *Account) Clone() Object            { return deepCopy(a) }
func (*Account) MergeState(Object)          {}

func (*Session) Kind() Kind                 { return KindSession }
func (s *Session) Key() string              { return s.ID }
func (s *Session) GetMeta() *swarm.Meta     { return &s.Meta }
func (s *Session) GetStateVersion() *uint64 { return &s.StateVersion }
func (s *Session) Clone() Object            { return deepCopy(s) }
func (*Session) MergeState(Object)          {}

func (*Audit) Kind() Kind                 { return KindAudit }
func (a *Audit) Key() string              { return a.ID }
func (a *Audit) GetMeta() *swarm.Meta     { return &a.Meta }
func (a *Audit) GetStateVersion() *uint64 { return &a.StateVersion }
func (a *Audit) Clone() Object            { return deepCopy(a) }
func (*Audit) MergeState(Object)          {}

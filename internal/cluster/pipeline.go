package cluster

import (
	"crypto/x509"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"
)

const (
	// pipelineLifetime is how long the bearer of a CI's job lasts.
	pipelineLifetime = time.Hour
	// CodeLifetime is how long the one-time code of `shoal context login` lasts.
	CodeLifetime = 5 * time.Minute

	// UnsafeEvent is the event_name of GitHub's jobs that a stranger's pull request starts with the ref of main.
	UnsafeEvent = "pull_request_target"

	maxClaims      = 16
	maxClaimLength = 512
)

// AnchorClaims name a project. A [CITrust] needs one, because strangers share its issuer.
var AnchorClaims = []string{"repository_id", "project_id", "sub", "repositoryUuid", "oidc.circleci.com/project-id"}

// checkedClaims are checked for every JWT, or differ in each.
var checkedClaims = []string{"iss", "aud", "exp", "nbf", "iat", "jti"}

// IsPipeline reports whether the account is that of a CI's jobs.
func (a *Account) IsPipeline() bool { return strings.HasPrefix(a.ID, CIPrefix) }

// IsPipeline reports whether the session is that of a CI's job.
func (s *Session) IsPipeline() bool { return s.hasAccountPrefix(CIPrefix) }

// Lifetime returns how long a sign-in lasts.
func (s *Session) Lifetime() time.Duration {
	switch {
	case s.Code:
		return CodeLifetime
	case s.IsPipeline():
		return pipelineLifetime
	}
	return SessionLifetime
}

// SameIssuer reports whether two URLs name one issuer. People add and drop the final slash.
func SameIssuer(a, b string) bool { return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/") }

// Equal reports whether both accept the same JWTs. Either may be nil.
func (t *CITrust) Equal(other *CITrust) bool {
	if t == nil || other == nil {
		return t == other
	}
	return t.Issuer == other.Issuer && t.CACert == other.CACert && maps.Equal(t.Claims, other.Claims)
}

// String returns the issuer and the claims, as NAME=VALUE.
func (t *CITrust) String() string {
	words := []string{t.Issuer}
	for _, name := range slices.Sorted(maps.Keys(t.Claims)) {
		words = append(words, name+"="+t.Claims[name])
	}
	return strings.Join(words, " ")
}

// Validate checks the settings. Errors are InvalidArgument.
func (t *CITrust) Validate() error {
	switch u, err := url.Parse(t.Issuer); {
	case err != nil || u.Scheme != "https" || u.Hostname() == "" || u.User != nil || len(t.Issuer) > maxClaimLength:
		return invalidArgument("invalid issuer %.80q: give its https:// URL with --issuer, such as "+
			"https://gitlab.com or https://token.actions.githubusercontent.com", t.Issuer)
	case t.CACert != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(t.CACert)):
		return invalidArgument("invalid CA certificate: give a PEM file with a line -----BEGIN CERTIFICATE-----")
	case len(t.Claims) > maxClaims:
		return invalidArgument("there are %d claims: give at most %d", len(t.Claims), maxClaims)
	}

	for _, name := range slices.Sorted(maps.Keys(t.Claims)) {
		if err := checkClaim(name, t.Claims[name]); err != nil {
			return err
		}
	}

	if !t.hasOneOf(AnchorClaims) {
		return invalidArgument("strangers share an issuer, so a claim must name your project: " +
			"add --claim repository_id=ID (GitHub), project_id=ID (GitLab), repositoryUuid={UUID} (Bitbucket), " +
			"oidc.circleci.com/project-id=ID or sub=SUBJECT")
	}
	return nil
}

func (t *CITrust) hasOneOf(claims []string) bool {
	return slices.ContainsFunc(claims, func(name string) bool { return t.Claims[name] != "" })
}

func checkClaim(name, value string) error {
	text := name + "=" + value
	switch {
	case name == "" || value == "":
		return invalidArgument("invalid claim %.80q: give NAME=VALUE", text)
	case len(text) > maxClaimLength || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }):
		return invalidArgument("invalid claim %.80q: use at most %d printable characters", text, maxClaimLength)
	case strings.Contains(value, "*"):
		return invalidArgument("invalid claim %.80q: claims match exactly, so make a grant for each value", text)
	case name == "repositoryUuid" && !strings.HasPrefix(value, "{"):
		return invalidArgument("invalid claim %.80q: Bitbucket writes its IDs in braces, so give '%s={…}'", text, name)
	case slices.Contains(checkedClaims, name):
		return invalidArgument("the claim %s is not a grant's to check: leave it out", name)
	case text == "event_name="+UnsafeEvent:
		return invalidArgument("jobs of %s are always refused, since strangers start them: use another event", value)
	}
	return nil
}

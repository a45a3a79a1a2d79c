package cluster

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"net"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster/tokentext"
)

const (
	// MaxTokenLifetime is the longest that a token of `shoal token create` lasts.
	MaxTokenLifetime = 365 * 24 * time.Hour

	pinPrefix = "sha256:"
)

var errInvalidToken = invalidArgument("invalid token: it is incomplete, or not one of Shoal's")

// Token is what a client of the team's listener sends as its bearer. Only the secret matters to the listener; the
// rest lets a client find the swarm and recognize it.
type Token struct {
	Secret string
	// Addresses lists the listener as HOST:PORT, in the order in which to try them.
	Addresses []string
	// Pin is the [PinOf] the listener's own CA. Without one, the client's roots apply.
	Pin string
}

// NewToken returns a token with a random secret.
func NewToken(addresses []string, pin string) Token {
	return Token{Secret: rand.Text(), Addresses: addresses, Pin: pin}
}

// SessionID returns the ID of the token's [Session], which is all that the swarm stores of it.
func (t Token) SessionID() string { return HashToken(t.Secret) }

// Text returns the form that [ParseToken] reads. It includes the secret.
func (t Token) Text() string {
	pin, _ := hex.DecodeString(strings.TrimPrefix(t.Pin, pinPrefix)) // made by PinOf or ParsePin
	return tokentext.Format(tokentext.Parts{Secret: t.Secret, Addresses: t.Addresses, Pin: pin})
}

// String describes the token without its secret.
func (t Token) String() string { return "a token for " + strings.Join(t.Addresses, ", ") }

// GoString keeps the secret out of %#v.
func (t Token) GoString() string { return t.String() }

// ParseToken reads a token's text, with or without white space around it. Its error does not quote the text.
func ParseToken(text string) (Token, error) {
	parts, ok := tokentext.Parse(text)
	if !ok {
		return Token{}, errInvalidToken
	}

	t := Token{Secret: parts.Secret, Addresses: parts.Addresses}
	if len(parts.Pin) > 0 {
		t.Pin = pinPrefix + hex.EncodeToString(parts.Pin)
	}
	return t, nil
}

// PinOf returns the digest by which clients recognize a CA, given its certificate in DER.
func PinOf(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return pinPrefix + hex.EncodeToString(sum[:])
}

// ParsePin returns a pin in the form of [PinOf]. It also reads a fingerprint as browsers and OpenSSL show it.
func ParsePin(text string) (string, error) {
	digits := strings.TrimPrefix(strings.ToLower(strings.TrimSpace(text)), pinPrefix)
	digits = strings.NewReplacer(":", "", " ", "").Replace(digits)
	if sum, err := hex.DecodeString(digits); err != nil || len(sum) != sha256.Size {
		return "", invalidArgument("invalid pin %.80q: give the sha256:… that 'shoal console ca --pin' prints", text)
	}
	return pinPrefix + digits, nil
}

// TokenRequest asks for a token.
type TokenRequest struct {
	Name  string
	Roles []string
	// SessionID is the [Token.SessionID] of a secret that the caller chose, and that the swarm never learns.
	SessionID string
	Lifetime  time.Duration
	// SafePolicy says whether the stacks that the roles deploy get the safe policy, if they have none. If it is unset,
	// a new stack gets that policy with its first operator.
	SafePolicy *bool `json:",omitempty"`
}

// TokenStatus describes a token without its secret.
type TokenStatus struct {
	Name      string // without [TokenPrefix]
	Grants    []Grant
	CreatedAt time.Time
	CreatedBy string
	ExpiresAt time.Time
	Expired   bool
}

// TokenAccount returns the ID of the account behind the token with the name, which may have [TokenPrefix] already.
func TokenAccount(name string) (string, error) {
	bare := strings.TrimPrefix(LowerASCII(strings.TrimSpace(name)), TokenPrefix)
	id, err := ParseAccountName(TokenPrefix + bare)
	if err != nil {
		return "", invalidArgument("invalid name %.40q for a token: use a-z, 0-9 and ._-+@", name)
	}
	return id, nil
}

// IsToken reports whether the account is that of a token.
func (a *Account) IsToken() bool { return strings.HasPrefix(a.ID, TokenPrefix) }

// TokenStatus describes a token's account for the API.
func (a *Account) TokenStatus(now time.Time) TokenStatus {
	return TokenStatus{
		Name:      strings.TrimPrefix(a.ID, TokenPrefix),
		Grants:    a.Grants,
		CreatedAt: a.CreatedAt,
		CreatedBy: a.CreatedBy,
		ExpiresAt: a.ExpiresAt,
		Expired:   !now.Before(a.ExpiresAt),
	}
}

// IsToken reports whether the session is that of a token.
func (s *Session) IsToken() bool { return s.hasAccountPrefix(TokenPrefix) }

func (s *Session) hasAccountPrefix(prefix string) bool {
	return len(s.Accounts) > 0 && strings.HasPrefix(s.Accounts[0], prefix)
}

// ConsoleCA is the authority behind a self-signed listener, in PEM. It signs nothing else, and no node trusts it.
type ConsoleCA struct {
	Cert string
	Key  string
}

// String describes the CA without its key.
func (ConsoleCA) String() string { return "the console's CA" }

// GoString keeps the key out of %#v.
func (c ConsoleCA) GoString() string { return c.String() }

// ManagerHost returns the address that a manager advertises, without its port, or "" for a worker.
func (n *Node) ManagerHost() string {
	if n.ManagerStatus == nil {
		return ""
	}

	host, _, _ := net.SplitHostPort(n.ManagerStatus.Addr)
	return host
}

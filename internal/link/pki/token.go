package pki

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"math/big"
	"strings"
)

// Join tokens have Swarm's format, SWMTKN-1-<digest>-<secret> (swarmkit ca.GenerateJoinToken, ca.ParseJoinToken). The
// digest is the SHA-256 of the root certificate's PEM text, and the secret is 128 random bits, both in base 36.
const (
	tokenPrefix  = "SWMTKN"
	tokenVersion = "1"
	digestLength = 50
	secretLength = 25
	base36       = 36
	secretBytes  = 16
)

// errInvalidToken has Docker's wording.
var errInvalidToken = errors.New("invalid join token")

// Token is a parsed join token.
type Token struct {
	// Digest is the SHA-256 of the root certificate's PEM text.
	Digest [sha256.Size]byte
	// Secret proves the right to join. It has 25 characters.
	Secret string
}

// NewToken returns a join token for the root certificate, with a fresh secret.
func NewToken(rootPEM []byte) string {
	secret := make([]byte, secretBytes)
	rand.Read(secret) // never returns an error

	t := Token{Digest: sha256.Sum256(rootPEM), Secret: formatBase36(new(big.Int).SetBytes(secret), secretLength)}
	return t.String()
}

// String returns the token's text. It includes the secret, so do not log it.
func (t Token) String() string {
	digest := formatBase36(new(big.Int).SetBytes(t.Digest[:]), digestLength)
	return strings.Join([]string{tokenPrefix, tokenVersion, digest, t.Secret}, "-")
}

// Matches reports whether the token belongs to the root certificate.
func (t Token) Matches(rootPEM []byte) bool {
	sum := sha256.Sum256(rootPEM)
	return subtle.ConstantTimeCompare(t.Digest[:], sum[:]) == 1
}

// SecretEqual compares two tokens in constant time. An empty token matches nothing.
func SecretEqual(a, b string) bool {
	if a == "" || b == "" {
		return false
	}

	x, y := sha256.Sum256([]byte(a)), sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}

// ParseToken parses a join token.
func ParseToken(s string) (Token, error) {
	parts := strings.Split(s, "-")
	if len(parts) != 4 || parts[0] != tokenPrefix || parts[1] != tokenVersion {
		return Token{}, errInvalidToken
	}
	if len(parts[2]) != digestLength || len(parts[3]) != secretLength {
		return Token{}, errInvalidToken
	}

	for _, p := range parts[2:] {
		if strings.Trim(p, "0123456789abcdefghijklmnopqrstuvwxyz") != "" {
			return Token{}, errInvalidToken
		}
	}

	n, ok := new(big.Int).SetString(parts[2], base36)
	if !ok || n.BitLen() > 8*sha256.Size {
		return Token{}, errInvalidToken
	}

	t := Token{Secret: parts[3]}
	n.FillBytes(t.Digest[:])
	return t, nil
}

// formatBase36 formats n in base 36, zero-padded to length.
func formatBase36(n *big.Int, length int) string {
	s := n.Text(base36)
	return strings.Repeat("0", max(0, length-len(s))) + s
}

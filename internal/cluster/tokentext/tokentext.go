// Package tokentext reads and writes the text of a token. It is apart from package cluster so that shoal-edge can
// recognize a token without linking the records.
//
// The text is "shoal_" and, in base64url: the CRC-32 of the rest, the pin's length, the pin, and then the secret and
// the addresses, separated by blanks.
package tokentext

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"strings"
)

const (
	prefix       = "shoal_"
	maxLength    = 4096
	maxAddresses = 8
)

// Parts holds what a token's text carries.
type Parts struct {
	Secret    string
	Addresses []string
	// Pin is a SHA-256, or empty.
	Pin []byte
}

// Format returns the text that [Parse] reads. It keeps the first eight addresses.
func Format(p Parts) string {
	words := append([]string{p.Secret}, p.Addresses[:min(len(p.Addresses), maxAddresses)]...)

	body := append([]byte{byte(len(p.Pin))}, p.Pin...)
	body = append(body, strings.Join(words, " ")...)
	data := append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(body)), body...)
	return prefix + base64.RawURLEncoding.EncodeToString(data)
}

// Parse reads a token's text, with or without white space around it, and reports whether it is one.
func Parse(text string) (Parts, bool) {
	encoded, ok := strings.CutPrefix(strings.TrimSpace(text), prefix)
	if !ok || len(encoded) > maxLength {
		return Parts{}, false
	}

	data, err := base64.RawURLEncoding.DecodeString(encoded)
	if err != nil || len(data) <= crc32.Size || binary.BigEndian.Uint32(data) != crc32.ChecksumIEEE(data[crc32.Size:]) {
		return Parts{}, false
	}

	pinLength, rest := int(data[crc32.Size]), data[crc32.Size+1:]
	if (pinLength != 0 && pinLength != sha256.Size) || len(rest) < pinLength {
		return Parts{}, false
	}

	words := strings.Fields(string(rest[pinLength:]))
	if len(words) == 0 || len(words) > 1+maxAddresses {
		return Parts{}, false
	}

	return Parts{Secret: words[0], Addresses: append([]string(nil), words[1:]...), Pin: rest[:pinLength]}, true
}

// Hash returns the form in which a random secret is stored.
func Hash(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

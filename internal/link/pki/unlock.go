package pki

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

const (
	// unlockPrefix begins every unlock key, as in Docker (swarmkit manager/encryption).
	unlockPrefix  = "SWMKEY-1-"
	unlockKeySize = 32

	sealSaltSize = 32
	// sealVersion is the first byte of Seal's output.
	sealVersion = 1
)

// ErrSeal is returned by [Open] for a wrong key or modified data.
var ErrSeal = errors.New("decryption failed: the key is wrong, or the data was modified")

// NewUnlockKey generates the key that the managers of an autolocked swarm need after a restart.
func NewUnlockKey() []byte {
	k := make([]byte, unlockKeySize)
	rand.Read(k) // never returns an error
	return k
}

// FormatUnlockKey returns the key as users see it (SWMKEY-1-…), or "" for an empty key.
func FormatUnlockKey(key []byte) string {
	if len(key) == 0 {
		return ""
	}
	return unlockPrefix + base64.RawStdEncoding.EncodeToString(key)
}

// ParseUnlockKey reverses [FormatUnlockKey]. Its error has Docker's wording and does not quote s.
func ParseUnlockKey(s string) ([]byte, error) {
	text, ok := strings.CutPrefix(s, unlockPrefix)
	if !ok || len(text) != base64.RawStdEncoding.EncodedLen(unlockKeySize) {
		return nil, errors.New("invalid key string")
	}

	key, err := base64.RawStdEncoding.DecodeString(text)
	if err != nil {
		return nil, errors.New("invalid key string")
	}

	return key, nil
}

// Seal encrypts and authenticates plain with AES-256-GCM. key must be at least 16 random bytes. The result opens only
// for the same purpose. Each call derives its own key (HKDF-SHA256) from a fresh salt, so a zero nonce is safe.
func Seal(key, plain []byte, purpose string) []byte {
	salt := make([]byte, sealSaltSize)
	rand.Read(salt) // never fails
	a, err := sealCipher(key, salt, purpose)
	if err != nil {
		panic(err) // only bad lengths fail, and they are constants
	}
	return a.Seal(append([]byte{sealVersion}, salt...), make([]byte, a.NonceSize()), plain, nil)
}

// Open reverses [Seal], or returns [ErrSeal].
func Open(key, sealed []byte, purpose string) ([]byte, error) {
	if len(key) == 0 || len(sealed) < 1+sealSaltSize || sealed[0] != sealVersion {
		return nil, ErrSeal
	}

	salt := bytes.Clone(sealed[1 : 1+sealSaltSize])
	a, err := sealCipher(key, salt, purpose)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSeal, err)
	}

	plain, err := a.Open(nil, make([]byte, a.NonceSize()), sealed[1+sealSaltSize:], nil)
	if err != nil {
		return nil, ErrSeal
	}

	return plain, nil
}

func sealCipher(key, salt []byte, purpose string) (cipher.AEAD, error) {
	k, err := hkdf.Key(sha256.New, key, salt, purpose, 32)
	if err != nil {
		return nil, err
	}

	b, err := aes.NewCipher(k)
	if err != nil {
		return nil, err
	}

	return cipher.NewGCM(b)
}

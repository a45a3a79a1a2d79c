package consensus

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

// Data at rest is sealed with AES-256-GCM, where a nonce must never repeat under one key. So each run of the daemon
// (for the log) and each file (for snapshots) gets its own key and uses a counter as the nonce. The key is derived
// from the manager's with HKDF-SHA256 and a random salt.
const (
	keySize  = 32
	saltSize = 32
	tagSize  = 16
)

// deriveAEAD derives the cipher for a salt. purpose separates the keys of the log and the snapshots.
func deriveAEAD(key, salt []byte, purpose string) (cipher.AEAD, error) {
	k, err := hkdf.Key(sha256.New, key, salt, purpose, keySize)
	if err != nil {
		return nil, fmt.Errorf("deriving a key: %w", err)
	}

	b, err := aes.NewCipher(k)
	if err != nil {
		return nil, fmt.Errorf("deriving a key: %w", err)
	}

	return cipher.NewGCM(b)
}

// nonce returns the 12-byte nonce for a counter. kind marks the last chunk of a snapshot.
func nonce(kind byte, counter uint64) []byte {
	n := make([]byte, 12)
	n[0] = kind
	binary.BigEndian.PutUint64(n[4:], counter)
	return n
}

var errSeal = errors.New("it cannot be decrypted: the data was modified, or the key is wrong")

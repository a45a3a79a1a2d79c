package wireguard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal.dev/shoal/internal/durable"
)

// Keys holds a node's key pairs, saved in a file that only root can read. During a rotation there are two. Keys is
// safe for concurrent use.
type Keys struct {
	path string

	mu  sync.Mutex
	all []wgtypes.Key // private keys, newest first; never empty
}

// keysFormat 1 is an array of private keys in base64.
const keysFormat = durable.Format(1)

// LoadKeys reads the file at path. If it is missing or unusable, LoadKeys writes it with a new key pair.
func LoadKeys(path string, onDamage durable.DamageFunc) (*Keys, error) {
	all, err := readKeys(path)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		onDamage.Report(err, "the host has a new key for encrypted networks", "")
	}

	k := &Keys{path: path, all: all}
	if len(all) == 0 {
		return k, k.Renew()
	}

	return k, nil
}

func readKeys(path string) ([]wgtypes.Key, error) {
	var texts []string
	if err := keysFormat.Read(path, &texts); err != nil {
		return nil, err
	}

	var all []wgtypes.Key
	for _, t := range texts {
		key, err := wgtypes.ParseKey(t)
		if err != nil {
			return nil, fmt.Errorf("%s is damaged: %w", path, err)
		}

		all = append(all, key)
	}

	return all, nil
}

// Public returns the newest public key in base64, for announcing to the swarm.
func (k *Keys) Public() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[0].PublicKey().String()
}

// Private returns the private key for public, or false if it is unknown. It discards all older keys, since the caller
// is about to use this one.
func (k *Keys) Private(public string) (wgtypes.Key, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for i, key := range k.all {
		if key.PublicKey().String() != public {
			continue
		}

		if i+1 < len(k.all) {
			_ = k.save(k.all[:i+1]) // the next call retries
		}

		return key, true
	}

	return wgtypes.Key{}, false
}

// Renew generates a new key pair. The previous one is kept until the new one is in use.
func (k *Keys) Renew() error {
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	if len(k.all) > 1 { // a rotation is still in progress
		return nil
	}

	return k.save(append([]wgtypes.Key{key}, k.all...))
}

// save writes all to the file and then adopts it. The caller must hold k.mu.
func (k *Keys) save(all []wgtypes.Key) error {
	texts := make([]string, len(all))
	for i, key := range all {
		texts[i] = key.String()
	}

	if err := durable.MkdirAll(filepath.Dir(k.path), 0o700); err != nil {
		return err
	}
	if err := keysFormat.Write(k.path, texts); err != nil {
		return err
	}

	k.all = all
	return nil
}

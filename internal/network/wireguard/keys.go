package wireguard

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// Keys holds a node's key pairs, saved in a file that only root can read. During a rotation there are two. Keys is
// safe for concurrent use.
type Keys struct {
	path string

	mu  sync.Mutex
	all []wgtypes.Key // private keys, newest first; never empty
}

// LoadKeys reads the file at path, or creates it with a new key pair.
func LoadKeys(path string) (*Keys, error) {
	k := &Keys{path: path}
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return k, k.Renew()
	}
	if err != nil {
		return nil, err
	}

	var texts []string
	if err := json.Unmarshal(data, &texts); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	for _, t := range texts {
		key, err := wgtypes.ParseKey(t)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}

		k.all = append(k.all, key)
	}

	if len(k.all) == 0 {
		return k, k.Renew()
	}

	return k, nil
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

	data, err := json.Marshal(texts)
	if err != nil {
		return err
	}

	tmp := k.path + ".tmp"
	if err := os.MkdirAll(filepath.Dir(k.path), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(tmp, data, 0o600); err != nil {
		return err
	}
	if err := os.Rename(tmp, k.path); err != nil {
		return err
	}

	k.all = all
	return nil
}

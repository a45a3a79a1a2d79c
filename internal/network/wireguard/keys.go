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

// Keys are a node's key pairs, in a file that only root may read. There are two while others are told of a new one. The
// methods are safe for concurrent use.
type Keys struct {
	path string

	mu  sync.Mutex
	all []wgtypes.Key // private ones, the newest first; never empty
}

// LoadKeys reads the file at path, or makes it with a first pair.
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

// Public is the newest public key, in base64: what others are to be told.
func (k *Keys) Public() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[0].PublicKey().String()
}

// Private is the private key of a public one, false if there is none. Older pairs are forgotten: who asks uses this one.
func (k *Keys) Private(public string) (wgtypes.Key, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for i, key := range k.all {
		if key.PublicKey().String() != public {
			continue
		}

		if i+1 < len(k.all) {
			if err := k.save(k.all[:i+1]); err != nil { // it is tried again when it is asked next
				return key, true
			}
		}

		return key, true
	}

	return wgtypes.Key{}, false
}

// Renew makes a new pair, and keeps the last until others use the new one.
func (k *Keys) Renew() error {
	key, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.all) > 1 { // the last new one is still on its way
		return nil
	}

	return k.save(append([]wgtypes.Key{key}, k.all...))
}

// save writes the file and then takes the keys. k.mu is held.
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

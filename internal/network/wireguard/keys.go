package wireguard

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"shoal.dev/shoal/internal/lib/durable"
)

// Keys holds a node's key pairs, saved in a file that only root can read. During a rotation there are two. Keys is
// safe for concurrent use.
type Keys struct {
	path string

	mu  sync.Mutex
	all []wgtypes.Key // private keys, newest first; never empty
}

const (
	keysFormat = durable.Format(1)
	keysFile   = "keys.json"
)

// keysRecord is the content of keysFile.
type keysRecord struct {
	Private []string // in base64, newest first
}

// LoadKeys reads the keys in dir. If they are missing or unusable, it saves a new key pair.
func LoadKeys(dir string, onDamage durable.DamageFunc) (*Keys, error) {
	k := &Keys{path: filepath.Join(dir, keysFile)}

	var err error
	k.all, err = readKeys(k.path)
	if err == nil {
		return k, nil
	}
	if !errors.Is(err, os.ErrNotExist) {
		onDamage.Report(err, "the host has a new key for encrypted networks", "")
	}

	if err := k.Renew(); err != nil {
		return nil, err
	}
	return k, nil
}

func readKeys(path string) ([]wgtypes.Key, error) {
	var record keysRecord
	if err := keysFormat.Read(path, &record); err != nil {
		return nil, err
	}
	if len(record.Private) == 0 {
		return nil, fmt.Errorf("%s is damaged: it has no key", path)
	}

	var all []wgtypes.Key
	for _, t := range record.Private {
		key, err := wgtypes.ParseKey(t)
		if err != nil {
			return nil, fmt.Errorf("%s is damaged: %w", path, err)
		}

		all = append(all, key)
	}

	return all, nil
}

// Path returns the file that holds the keys.
func (k *Keys) Path() string { return k.path }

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
	if err := keysFormat.Write(k.path, keysRecord{Private: texts}); err != nil {
		return err
	}

	k.all = all
	return nil
}

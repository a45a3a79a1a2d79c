package node

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/restic"
)

// keyRotator lets the requests for a key rotation take turns.
type keyRotator struct {
	mu sync.Mutex
	// passwords holds those of the new repositories, by name, so that a repeated request can open what a failed one
	// has created. In a record, they would be backed up to the old repositories.
	passwords map[string]string
}

func (b backupBackend) RotateKeys(ctx context.Context, req shoalapi.KeyRotationRequest) error {
	b.rotation.mu.Lock()
	defer b.rotation.mu.Unlock()

	snap, err := b.Snapshot(ctx)
	if err != nil {
		return err
	}

	err = b.ReplaceKeys(ctx, req, func(access cluster.BackupAccess) (cluster.BackupAccess, error) {
		access.Password = b.rotation.choosePassword(snap, access.Name)
		err := b.contact(ctx, access.Name, func(ctx context.Context) error {
			result, err := restic.PrepareSuccessor(ctx, access)
			if err != nil {
				return fmt.Errorf("cannot create its successor: %w", err)
			}

			access.HostKey, access.AppendOnly = result.HostKey, result.AppendOnly
			return nil
		})
		return access, err
	})
	if err == nil {
		b.rotation.passwords = nil
	}
	return err
}

// choosePassword returns the password for the successor of a repository.
func (r *keyRotator) choosePassword(snap *store.Snapshot, name string) string {
	if r.passwords == nil {
		r.passwords = map[string]string{}
	}

	// A write that seemed to fail may have put the remembered password to use.
	old, exists := store.Get[*cluster.BackupPlace](snap, name)
	if remembered := r.passwords[name]; remembered == "" || !exists || remembered == old.Password {
		r.passwords[name] = rand.Text()
	}
	return r.passwords[name]
}

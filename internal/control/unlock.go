package control

import (
	"context"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/pki"
)

// UnlockKey returns the key that managers need after a restart, or "" if autolock is off.
func (c *Control) UnlockKey(ctx context.Context) (string, error) {
	_, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return "", err
	}

	k, ok := store.Get[*cluster.UnlockKey](snap, cluster.SingletonID)
	if !ok {
		return "", nil
	}

	return pki.FormatUnlockKey(k.Bytes), nil
}

// setUnlockKey creates, clears or rotates the unlock key to match the autolock setting. Each manager then applies the
// change to its own disk.
func setUnlockKey(tx *store.Tx, lock, rotate bool) {
	old, exists := store.Get[*cluster.UnlockKey](tx.Snapshot, cluster.SingletonID)
	locked := exists && len(old.Bytes) > 0
	if lock == locked && !(lock && rotate) {
		return
	}

	k := &cluster.UnlockKey{ID: cluster.SingletonID}
	if exists {
		k = old.Clone().(*cluster.UnlockKey)
	}

	k.Bytes = nil
	if lock {
		k.Bytes = pki.NewUnlockKey()
	}

	tx.Write(store.PutSpec(k))
}

package node

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/manager"
)

// Backup writes all of the swarm's records to w; see [store.Snapshot.Backup].
func (n *localNode) Backup(ctx context.Context, w io.Writer) error {
	snap, err := n.control.Snapshot(ctx)
	if err != nil {
		return err
	}

	return snap.Backup(w)
}

// Restore recreates a swarm from a backup, including its CA and join tokens, with this node as the only manager. Old
// nodes that know this address remain members; the others must join again. It returns the new node ID.
func (n *localNode) Restore(ctx context.Context, r httpapi.RestoreRequest, backup io.Reader) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()

	st, records, err := n.planFileRestore(ctx, r, backup)
	if err != nil {
		return "", err
	}

	return n.startRestored(ctx, st, records)
}

// startRestored makes this node the only manager of the records. n.mu must be held.
func (n *localNode) startRestored(ctx context.Context, st *state, records *store.Store) (string, error) {
	id, err := identityFromBackup(st, records.Snapshot())
	if err != nil {
		return "", err
	}

	m, err := n.createMembership(st, id, func() error {
		return manager.Restore(ctx, n.managerConfig(n.swarmDir(), st, pki.NewHolder(id)), records, n.describe(ctx))
	})
	if err != nil {
		return "", err
	}

	if err := m.manager.WaitLeading(ctx); err != nil {
		return "", errors.Join(fmt.Errorf("becoming the leader of the restored swarm: %w", err), n.abortMembership(m))
	}

	n.log.Warn("the swarm was restored from a backup", "node", st.NodeID, "version", records.Index())
	return st.NodeID, nil
}

// planFileRestore checks a request, and returns the manager's state and the records of the backup.
func (n *localNode) planFileRestore(
	ctx context.Context, r httpapi.RestoreRequest, backup io.Reader,
) (*state, *store.Store, error) {
	st, err := n.planRestoredState(r)
	if err != nil {
		return nil, nil, err
	}

	records, err := migrate.ReadBackup(ctx, backup)
	if errors.Is(err, store.ErrInvalidBackup) {
		return nil, nil, errdefs.ErrInvalidArgument.WithMessage(err.Error())
	} else if err != nil {
		return nil, nil, fmt.Errorf("reading the backup: %w", err)
	}

	return st, records, nil
}

// planRestoredState returns the state of a restored swarm's first manager. n.mu must be held.
func (n *localNode) planRestoredState(r httpapi.RestoreRequest) (*state, error) {
	if err := n.checkNotInSwarm(); err != nil {
		return nil, err
	}

	return n.initState(&swarm.InitRequest{
		ListenAddr:    r.ListenAddr,
		AdvertiseAddr: r.AdvertiseAddr,
		DataPathAddr:  r.DataPathAddr,
	})
}

// identityFromBackup copies the swarm's ID, unlock key and data path port from a backup into st, and issues the node
// a certificate from the backup's CA.
func identityFromBackup(st *state, backup *store.Snapshot) (*pki.Identity, error) {
	if err := checkRestorable(backup); err != nil {
		return nil, err
	}

	s := backup.Swarm()
	ca, _ := store.Get[*cluster.Authority](backup, cluster.SingletonID)
	st.SwarmID = s.ID
	st.Bootstrap = false
	if k, ok := store.Get[*cluster.UnlockKey](backup, cluster.SingletonID); ok {
		st.UnlockKey = k.Bytes
		st.LockVersion = k.Version.Index
	}

	if s.DataPathPort != 0 {
		st.DataPathPort = uint16(s.DataPathPort)
	}

	id, err := newFirstIdentity(st, ca, s.Spec)
	if err != nil {
		return nil, fmt.Errorf("the backup's certificate authority: %w", err)
	}

	return id, nil
}

func checkRestorable(backup *store.Snapshot) error {
	s := backup.Swarm()
	if _, ok := store.Get[*cluster.Authority](backup, cluster.SingletonID); s == nil || !ok {
		return errdefs.ErrInvalidArgument.WithMessage(
			"the backup has no swarm: its settings or its certificate authority are missing")
	}
	if s.NeedsNewerVersion() {
		return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(
			"the backup is of level %d and this version of shoald knows level %d: restore it with a newer one",
			s.Level, cluster.Level))
	}
	return nil
}

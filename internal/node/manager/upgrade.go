package manager

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync/atomic"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/lib/durable"
)

// SavedStateFile has the cluster state from before the last upgrade was finished, below [Config.Dir]. It has the
// swarm's keys, so it is beside the Raft log, with which a node discards it.
const SavedStateFile = "raft/before-upgrade.backup"

// migrator runs the migrations on the leader. It implements [control.Migrations].
type migrator struct {
	manager *Manager
	turn    *semaphore.Weighted // held during a migration
	isDone  atomic.Bool         // the records have been opened since the leader last changed
}

// open must precede a leader's first write or plan, which rely on migrated records.
func (g *migrator) open(ctx context.Context) error {
	// A finished upgrade stays finished, so a snapshot that is behind can tell that too.
	if sw := g.manager.store.Snapshot().Swarm(); g.isDone.Load() || (sw != nil && sw.UpgradeIsFinished()) {
		return nil
	}

	if err := g.turn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer g.turn.Release(1)

	if err := g.manager.readBarrier(ctx); err != nil {
		return err
	}
	if err := g.manager.yieldToOldManager(ctx); err != nil {
		return err
	}
	if err := migrate.Open(ctx, g.manager.store); err != nil {
		return fmt.Errorf("migrating the cluster state: %w", err)
	}

	g.isDone.Store(true)
	return nil
}

// yieldToOldManager fails, and hands over the leadership, while a manager runs that is older than the release before.
// The migration would stop it, and the quorum might go with it. Without one, a majority can read the migrated records.
func (m *Manager) yieldToOldManager(ctx context.Context) error {
	snap := m.store.Snapshot()
	if sw := snap.Swarm(); sw == nil || sw.Level >= cluster.PreviousLevel {
		return nil
	}

	servers, err := m.raft.Servers()
	if err != nil {
		return err
	}

	old, err := findOldManager(snap, servers, m.collectReports(ctx, servers))
	if err != nil {
		return errors.Join(err, m.raft.TransferLeadershipTo(ctx, old))
	}
	return nil
}

// findOldManager returns a voter that has responded and is too old, with the error that says so.
func findOldManager(snap *store.Snapshot, all []consensus.Server, reports []*healthReport) (consensus.Server, error) {
	for i, s := range all {
		n, isKnown := snap.Node(s.ID)
		if reports[i] == nil || !isKnown || !s.Voter {
			continue
		}

		// The record is still old if that manager was upgraded while the swarm had no leader.
		if err := cluster.CheckNodeLevel(n.Description.Hostname, max(n.Level, reports[i].Level)); err != nil {
			return s, err
		}
	}
	return consensus.Server{}, nil
}

// FinishUpgrade implements [control.Migrations].
func (g *migrator) FinishUpgrade(ctx context.Context) (saved string, err error) {
	if err := g.turn.Acquire(ctx, 1); err != nil {
		return "", err
	}
	defer g.turn.Release(1)

	m := g.manager
	if snap := m.store.Snapshot(); snap.Swarm().Level < cluster.Level {
		saved, err = m.saveState(snap)
		if err != nil {
			return "", fmt.Errorf("saving the cluster state before the upgrade is finished: %w", err)
		}
	}

	if err := migrate.FinishUpgrade(ctx, m.store); err != nil {
		return "", errdefs.ErrUnavailable.WithMessage("finishing the upgrade: " + err.Error())
	}

	m.log.Info("the upgrade is finished", "saved", saved)
	return saved, nil
}

// Rehearse implements [control.Migrations].
func (*migrator) Rehearse(ctx context.Context, fork *store.Store) error {
	return migrate.Rehearse(ctx, fork)
}

// saveState writes a backup to the [SavedStateFile], and returns where that is. It writes none with autolock, because
// a backup is not encrypted.
func (m *Manager) saveState(snap *store.Snapshot) (string, error) {
	if snap.Swarm().Spec.EncryptionConfig.AutoLockManagers {
		return "", nil
	}

	path := filepath.Join(m.cfg.Dir, SavedStateFile)
	if err := durable.Write(path, 0o600, snap.Backup); err != nil {
		return "", err
	}

	self, _ := snap.Node(m.cfg.NodeID) // a leader has a record
	return self.Description.Hostname + ":" + path, nil
}

// checkLeaderLevel refuses to forward a write to a leader that is older than the release before, since that would store
// settings and ignore them. Any later leader raises the swarm's level first of all.
func (m *Manager) checkLeaderLevel() error {
	snap := m.store.Snapshot()
	id, _, _ := m.raft.Leader()
	leader, isKnown := snap.Node(id)
	if !isKnown || snap.Swarm().Level >= cluster.PreviousLevel {
		return nil
	}
	return cluster.CheckNodeLevel(leader.Description.Hostname, leader.Level)
}

// watchLevel fails, stopping the manager, once a later release has finished its upgrade. This one would drop the fields
// that it does not know.
func (m *Manager) watchLevel(ctx context.Context) error {
	w, snap := m.store.Watch()
	defer w.Close()

	for {
		if s := snap.Swarm(); s != nil && s.NeedsNewerVersion() {
			return fmt.Errorf(
				"the cluster state is at level %d and this version of shoald knows level %d: "+
					"it is older than the swarm, install the newer one again", s.Level, cluster.Level)
		}
		if _, _, err := w.Next(ctx); err != nil {
			return nil // shutting down
		}

		snap = m.store.Snapshot()
	}
}

// checkJoinLevel refuses a joining node whose version is too old for its role.
func checkJoinLevel(s *cluster.Swarm, role swarm.NodeRole, hostname string, level int) error {
	if err := cluster.CheckNodeLevel(hostname, level); err != nil || role != swarm.NodeRoleManager {
		return err
	}
	return control.CheckManagerLevel(s, hostname, level)
}

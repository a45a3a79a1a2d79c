package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/node/manager"
)

// With autolock, the swarm's unlock key encrypts ("seals") RaftKey in each manager's state.json, and RaftKey encrypts
// the log, the snapshots and the node's private key. Rotating the unlock key therefore re-encrypts only state.json.
// The unlock key is a record in the store and is never on disk in plaintext.

// Lock holds the autolock fields of a manager's state.
type Lock struct {
	// SealedRaftKey is RaftKey encrypted with the unlock key. The file never has both.
	SealedRaftKey []byte `json:",omitempty"`
	// LockVersion is the version of the unlock key record that the disk reflects, even if the key is empty. It never
	// decreases, because replaying the log at startup passes through old keys.
	LockVersion uint64 `json:",omitempty"`
	// UnlockKey is kept only in memory. It is empty without autolock.
	UnlockKey []byte `json:"-"`
}

const (
	purposeRaftKey = "shoal raft key 1"
	// autolockRetryInterval is the delay after a failure to apply a new unlock key.
	autolockRetryInterval = time.Second
)

// onDisk returns the state as it is stored: with autolock, RaftKey is replaced by SealedRaftKey.
func (s *state) onDisk() *state {
	d := *s
	d.SealedRaftKey = nil
	if len(s.UnlockKey) > 0 && len(s.RaftKey) > 0 {
		d.SealedRaftKey = pki.Seal(s.UnlockKey, s.RaftKey, s.raftKeyPurpose())
		d.RaftKey = nil
	}

	return &d
}

// raftKeyPurpose returns the purpose string for [pki.Seal], which binds the sealed key to this swarm and node.
func (s *state) raftKeyPurpose() string {
	return purposeRaftKey + " " + s.SwarmID + " " + s.NodeID
}

// isLocked reports whether the state needs the unlock key before it can be used.
func (s *state) isLocked() bool { return len(s.SealedRaftKey) > 0 }

// unlock returns a copy of the state with RaftKey decrypted. A wrong key yields [pki.ErrSeal].
func (s *state) unlock(key []byte) (*state, error) {
	raftKey, err := pki.Open(key, s.SealedRaftKey, s.raftKeyPurpose())
	if err != nil {
		return nil, err
	}

	unlocked := *s
	unlocked.RaftKey = raftKey
	unlocked.SealedRaftKey = nil
	unlocked.UnlockKey = slices.Clone(key)
	return &unlocked, nil
}

// identityKey returns the key that encrypts the node's private key on disk, or nil without autolock.
func (s *state) identityKey() []byte {
	if len(s.UnlockKey) == 0 {
		return nil
	}

	return s.RaftKey
}

// saveSteps returns the writes of state and identity in a crash-safe order: at every point, either the old or the new
// unlock key opens the files. The private key is encrypted before the plaintext RaftKey is removed, and decrypted
// before RaftKey is discarded.
func (s *state) saveSteps(dir string, id *pki.Identity) []func() error {
	identity := func() error { return s.writeIdentity(dir, id) }
	save := func() error { return s.save(dir) }
	if len(s.UnlockKey) == 0 && len(s.RaftKey) > 0 {
		return []func() error{save, identity}
	}

	return []func() error{identity, save}
}

// saveWithIdentity writes the state and the node's certificate and key.
func (s *state) saveWithIdentity(dir string, id *pki.Identity) error {
	for _, step := range s.saveSteps(dir, id) {
		if err := step(); err != nil {
			return err
		}
	}

	if len(s.UnlockKey) == 0 {
		return nil
	}
	return durable.Remove(filepath.Join(dir, manager.SavedStateFile)) // it has the swarm's keys in plain text
}

// switchRole updates the state and the files for a new role, whose certificate is id. It discards the Raft log and
// the autolock fields.
func (s *state) switchRole(role swarm.NodeRole, dir string, id *pki.Identity) error {
	s.Role = role
	s.Lock = Lock{}
	s.HasLog = false

	raftDir := filepath.Join(dir, "raft")
	if role == swarm.NodeRoleManager {
		s.RaftKey = newRaftKey()
		return errors.Join(os.RemoveAll(raftDir), s.saveWithIdentity(dir, id)) // an old log has another key
	}

	s.RaftKey = nil
	s.Bootstrap = false
	if err := s.saveWithIdentity(dir, id); err != nil {
		return err
	}

	return os.RemoveAll(raftDir)
}

// saveIdentity stores a new certificate and uses it for future connections.
func (m *member) saveIdentity(id *pki.Identity) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	if err := m.state.writeIdentity(m.dir, id); err != nil {
		return err
	}

	m.identity.Set(id)
	return nil
}

// applyUnlockKey rewrites this manager's files if the swarm's unlock key is newer than theirs. It reports whether
// they went from plaintext to encrypted.
func (m *member) applyUnlockKey() (sealed bool, err error) {
	if m.manager == nil {
		return false, nil
	}

	k, ok := store.Get[*cluster.UnlockKey](m.manager.Store().Snapshot(), cluster.SingletonID)
	if !ok {
		return false, nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	if k.Version.Index <= m.state.LockVersion {
		return false, nil
	}

	next := m.state
	next.UnlockKey = slices.Clone(k.Bytes)
	next.LockVersion = k.Version.Index
	if err := next.saveWithIdentity(m.dir, m.identity.Get()); err != nil {
		return false, fmt.Errorf("applying the swarm's unlock key: %w", err)
	}

	sealed = len(m.state.UnlockKey) == 0 && len(next.UnlockKey) > 0
	m.state.Lock = next.Lock
	return sealed, nil
}

// watchUnlockKey applies each change of the unlock key until ctx is done.
func (m *member) watchUnlockKey(ctx context.Context, n *localNode) error {
	w, _ := m.manager.Store().Watch()
	defer w.Close()

	for {
		var retry <-chan time.Time
		sealed, err := m.applyUnlockKey()
		switch {
		case err != nil:
			n.log.Error("failed to apply the swarm's autolock setting",
				"node", m.state.NodeID, "error", err, "again", autolockRetryInterval)
			retry = time.After(autolockRetryInterval)
		case sealed:
			// Replace the private key, which was on disk in plaintext. One attempt is enough: the regular renewal
			// replaces it too.
			if _, err := m.renewCertificate(ctx, m.callAnyManager); err != nil && ctx.Err() == nil {
				n.log.Info("failed to replace the certificate after enabling autolock; the next renewal will",
					"node", m.state.NodeID, "error", err)
			}
		}

		select {
		case <-w.Ready():
			w.Take()
		case <-retry:
		case <-ctx.Done():
			return nil
		}
	}
}

// suspendUntilUnlock keeps a manager out of the swarm until it is unlocked. Its tasks keep running. n.mu must be
// held.
func (n *localNode) suspendUntilUnlock(st *state) {
	n.suspended.Store(st)
	n.control.Deactivate(control.Locked)
	n.log.Warn("this manager is locked: its tasks keep running, and it rejoins the swarm once unlocked",
		"node", st.NodeID)
}

// suspensionReason returns the error text for swarm requests to a suspended manager.
func (s *state) suspensionReason() string {
	if s.damage != "" {
		return s.damage
	}

	return control.Locked
}

// Unlock decrypts a locked manager's state and starts its membership.
func (n *localNode) Unlock(_ context.Context, r swarm.UnlockRequest) error {
	n.mu.Lock()
	defer n.mu.Unlock()

	st := n.suspended.Load()
	if st == nil || st.damage != "" {
		switch m := n.member.Load(); {
		case st != nil: // damaged, not locked
		case m == nil:
			return errdefs.ErrUnavailable.WithMessage(control.NotInSwarm)
		case m.manager == nil:
			return errdefs.ErrUnavailable.WithMessage(control.NotManager)
		}

		return errdefs.ErrConflict.WithMessage("swarm is not locked")
	}

	key, err := pki.ParseUnlockKey(r.UnlockKey)
	if err != nil {
		return errdefs.ErrInvalidArgument.WithMessage(err.Error())
	}

	unlocked, err := st.unlock(key)
	if err != nil {
		return errdefs.ErrUnauthenticated.WithMessage("swarm could not be unlocked: invalid key provided")
	}

	id, err := n.loadOrRestoreIdentity(unlocked)
	var m *member
	if err == nil {
		m, err = n.startMembership(unlocked, id)
	}
	if err != nil {
		return fmt.Errorf("swarm component could not be started: %w", err)
	}

	n.suspended.Store(nil)
	m.resumeJoinRaft(n)
	n.log.Info("this manager was unlocked", "node", st.NodeID)
	return nil
}

// leaveSuspended removes a locked or damaged node's swarm state, or sets a damaged manager's aside. n.mu must be held.
func (n *localNode) leaveSuspended(ctx context.Context) error {
	if n.suspended.Load().damage != "" && hasRaftDir(n.swarmDir()) {
		if err := n.retryWithReserve(ctx, n.setSwarmFilesAside); err != nil {
			return fmt.Errorf("setting this manager's files aside: %w", err)
		}
	}

	n.control.Deactivate(control.NotInSwarm)
	n.suspended.Store(nil)
	return n.removeSwarmState(ctx)
}

// checkNotInSwarm returns an error if the node is in a swarm, even if suspended. n.mu must be held.
func (n *localNode) checkNotInSwarm() error {
	if st := n.suspended.Load(); st != nil {
		return errdefs.ErrUnavailable.WithMessage(strings.TrimSpace(msgAlreadyInSwarm + " " + st.damage))
	}
	if m := n.member.Load(); m != nil {
		return errdefs.ErrUnavailable.WithMessage(strings.TrimSpace(msgAlreadyInSwarm + " " + m.refusalMessage()))
	}

	return nil
}

// suspendedInfo returns the swarm info of a locked or damaged manager.
func suspendedInfo(st *state) swarm.Info {
	host, _, _ := net.SplitHostPort(st.AdvertiseAddr)
	nodeState := swarm.LocalNodeStateLocked
	if st.damage != "" {
		nodeState = swarm.LocalNodeStateError
	}

	return swarm.Info{
		NodeID:         st.NodeID,
		NodeAddr:       host,
		LocalNodeState: nodeState,
		Error:          st.suspensionReason(),
		RemoteManagers: slices.Clone(st.Managers),
	}
}

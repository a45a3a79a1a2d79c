package manager

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/wait"
	"shoal.dev/shoal/internal/link"
)

// accessCheckInterval is how often open connections are vetted again. Access also depends on Raft's members and
// leader, whose changes the store does not announce.
const accessCheckInterval = time.Second

// revocationSnapshotInterval spaces the snapshots while many nodes are removed.
const revocationSnapshotInterval = 10 * time.Second

// admitPeer rejects connections from removed nodes. It admits nodes that this replica does not know: they may have
// just joined, and a manager that was offline needs the log from managers that joined meanwhile. Each route does its
// own authorization.
func (m *Manager) admitPeer(p link.Peer) error {
	snap := m.store.Snapshot()
	if _, removed := store.Get[*cluster.Claim](snap, cluster.ClaimRemoved(p.NodeID)); removed {
		return fmt.Errorf("node %s was removed from the swarm", p.NodeID)
	}

	return nil
}

// admitManager rejects a former manager whose certificate is still valid. A replica that lags may show a promoted node
// as a worker, and may need that very node to catch up. So without a leader, the records count only if they are at
// least as new as the certificate.
func (m *Manager) admitManager(p link.Peer) error {
	mayLag := p.SignedAt == 0 || p.SignedAt > m.store.Snapshot().Index()
	if m.IsManager(p) {
		return nil
	}

	leader, _, hasLeader := m.raft.Leader()
	if leader == p.NodeID || !hasLeader && mayLag {
		return nil
	}

	return fmt.Errorf("node %s is no longer a manager", p.NodeID)
}

// enforceAccess closes the connections of removed nodes, and the manager connections of demoted ones. The links that
// a demoted node opened stay, because it needs them to get a worker's certificate.
func (m *Manager) enforceAccess(ctx context.Context) error {
	w, _ := m.store.Watch()
	defer w.Close()

	tick := wait.Tick(accessCheckInterval)
	for {
		select {
		case <-w.Ready():
			events, _ := w.Take()
			for _, e := range events {
				m.closeOtherBoots(e)
			}
			if !slices.ContainsFunc(events, mayRevokeAccess) {
				continue
			}
		case <-tick:
			tick = wait.Tick(accessCheckInterval)
		case <-ctx.Done():
			return nil
		}

		m.server.Recheck()
		m.peers.closeIf(func(l *link.Link) bool {
			p := l.Peer()
			return p.NodeID != m.cfg.NodeID && (m.admitPeer(p) != nil || m.admitManager(p) != nil)
		})
	}
}

// DistrustOldRoot must be called when this manager has stopped trusting a CA. After a break-in, it closes all
// connections, since the stolen CA may have signed any peer's certificate. A routine rotation interrupts nothing.
func (m *Manager) DistrustOldRoot() {
	if m.store.Snapshot().KeyRotation() != nil {
		m.server.Disconnect()
		m.peers.closeIf(func(*link.Link) bool { return true })
	}
}

// persistRevocations takes a snapshot after nodes are demoted or removed. A restarted manager applies the log behind
// its snapshot only once it has a leader, and would admit them until then. It closes w.
func (m *Manager) persistRevocations(ctx context.Context, w *store.Watcher) {
	defer w.Close()

	var due <-chan time.Time // nil while there is nothing to persist
	var notBefore time.Time
	for {
		select {
		case <-w.Ready():
			if events, _ := w.Take(); due == nil && slices.ContainsFunc(events, revokesAccess) {
				due = time.After(time.Until(notBefore))
			}
		case <-due:
			due = nil
			if err := m.raft.Snapshot(ctx); err != nil { // as during the next change of Raft's members
				m.log.Debug("cannot take a snapshot after a node has left", "error", err)
				due = time.After(revocationSnapshotInterval)
			}

			notBefore = time.Now().Add(revocationSnapshotInterval)
		case <-ctx.Done():
			return
		}
	}
}

// mayRevokeAccess reports whether a change revokes access or replaces all records.
func mayRevokeAccess(e store.Event) bool { return e.Reset || revokesAccess(e) }

// revokesAccess reports whether a change removes a node or completes a demotion.
func revokesAccess(e store.Event) bool {
	old, ok := e.Old.(*cluster.Node)
	if !ok {
		return false
	}

	node, exists := e.New.(*cluster.Node)
	return !exists || old.ManagerStatus != nil && node.ManagerStatus == nil
}

// whileManager returns a context that ends when the peer that sent the request with ctx ceases to be a manager.
func (m *Manager) whileManager(ctx context.Context) (context.Context, context.CancelFunc) {
	peer, _ := link.PeerFrom(ctx)
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()

		for m.IsManager(peer) {
			if wait.Sleep(ctx, accessCheckInterval) != nil {
				return
			}
		}
	}()

	return ctx, cancel
}

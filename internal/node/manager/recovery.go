package manager

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/node/hostaddr"
)

// successor identifies the manager that rejected this one for belonging to an old epoch. After --force-new-cluster the
// lost managers may come back together and form a quorum of their own; the first to contact the new swarm is rejected.
type successor struct {
	addr   string
	reason string
}

// Superseded returns a channel that is closed when this manager learns that the swarm continues without it, in a newer
// epoch. From then on it plans nothing and rejects writes, and the caller should make the node a worker.
func (m *Manager) Superseded() <-chan struct{} { return m.superseded }

// Successor returns the address of a manager of the newer epoch, if this manager has been superseded.
func (m *Manager) Successor() (addr string, ok bool) {
	s := m.successor.Load()
	if s == nil {
		return "", false
	}

	return s.addr, true
}

// onSuperseded records that a manager of a newer epoch has rejected this one.
func (m *Manager) onSuperseded(addr, reason string) {
	if !m.successor.CompareAndSwap(nil, &successor{addr, reason}) {
		return
	}

	close(m.superseded)
	m.log.Error("this manager was superseded by a newer epoch: it rejects changes and will become a worker",
		"node", m.cfg.NodeID, "there", addr, "reason", reason)
}

// CheckWritable returns an error if this manager has been superseded, or is the only one and cannot write its log.
func (m *Manager) CheckWritable() error {
	if s := m.successor.Load(); s != nil {
		return errdefs.ErrUnavailable.WithMessage("this manager was superseded: " +
			"another manager ran --force-new-cluster, and the swarm goes on at " + s.addr + " without it. " +
			"It will become a worker automatically; if it does not, leave (swarm leave --force) and join again")
	}

	return m.checkSoleDisk()
}

// CheckQuorumLost returns an error if the swarm has several managers and a leader. --force-new-cluster would then
// split it in two. A known leader is no proof, since it may just have lost its majority, so it has to confirm that.
func (m *Manager) CheckQuorumLost(ctx context.Context) error {
	servers, err := m.raft.Servers()
	if err != nil || len(servers) < 2 {
		return err
	}

	err = m.readBarrier(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	// A leader without a majority has stepped down by now. One that is still heard has it, even if calls to it fail.
	leader, _, heard := m.raft.Leader()
	if errors.Is(err, control.ErrStale) && !heard {
		return nil
	}

	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(
		"the swarm has a leader, %s, and a majority of its %d managers: "+
			`--force-new-cluster is for one that has lost it. To have fewer managers, use "docker node demote"`,
		leader, len(servers)))
}

// ReadRecords returns the records in the Raft log of a manager that is not running.
func ReadRecords(ctx context.Context, cfg Config) (*store.Store, error) {
	return consensus.LoadRecords(ctx, cfg.raftConfig())
}

// Recover rewrites the Raft log of a stopped manager for --force-new-cluster. It starts a new epoch in which this node
// is the only manager, at the addresses in cfg.
func Recover(ctx context.Context, cfg Config) error {
	return consensus.Recover(ctx, cfg.raftConfig(), func(ctx context.Context, s *store.Store) error {
		_, err := s.Update(ctx, func(tx *store.Tx) error {
			old, ok := store.Get[*cluster.Node](tx.Snapshot, cfg.NodeID)
			if !ok {
				return fmt.Errorf("the cluster state does not have this node, %s", cfg.NodeID)
			}

			self := old.Clone().(*cluster.Node)
			if err := setManagerRecord(self, &cfg); err != nil {
				return err
			}

			tx.Write(store.PutBoth(self))
			return beginEpoch(tx, cfg.NodeID)
		})
		return err
	})
}

// Restore writes a Raft log with the records of a backup. It starts a new epoch in which this node, a new member, is
// the only manager. Call [Open] afterwards.
func Restore(ctx context.Context, cfg Config, records *store.Store, desc swarm.NodeDescription) error {
	self, err := newFirstManager(&cfg, swarm.NodeAvailabilityActive, desc)
	if err != nil {
		return err
	}

	store.NewLocal(records)
	if _, err := records.Update(ctx, forgetPublicAddress); err != nil {
		return err
	}
	if _, err := records.Update(ctx, markNodesUnheard); err != nil {
		return err
	}

	_, err = records.Update(ctx, func(tx *store.Tx) error {
		if err := beginEpoch(tx, cfg.NodeID); err != nil {
			return err
		}

		tx.Write(store.Create(self))
		return nil
	})
	if err != nil {
		return err
	}

	return consensus.Seed(cfg.raftConfig(), records)
}

// forgetPublicAddress keeps a restored swarm from advising an address that leads to the old servers.
func forgetPublicAddress(tx *store.Tx) error {
	if old := tx.Swarm(); old != nil && old.Spec.Labels[cluster.LabelPublicAddress] != "" {
		s := old.Clone().(*cluster.Swarm)
		delete(s.Spec.Labels, cluster.LabelPublicAddress)
		tx.Write(store.PutSpec(s))
	}
	return nil
}

// markNodesUnheard keeps the tasks of a backup from counting as running. Their nodes stay ready, so that a worker which
// reconnects in time keeps its tasks.
func markNodesUnheard(tx *store.Tx) error {
	for old := range store.List[*cluster.Node](tx.Snapshot) {
		if old.Status.State == swarm.NodeStateReady {
			n := cluster.ShallowCopy(old)
			n.Status.Message = cluster.NodeUnheardMessage
			tx.Write(store.PutState(n))
		}
	}
	return nil
}

// setManagerRecord updates node to describe a ready manager at the addresses in cfg.
func setManagerRecord(node *cluster.Node, cfg *Config) error {
	host, _, err := net.SplitHostPort(cfg.AdvertiseAddr)
	if err != nil {
		return err
	}

	if node.ManagerStatus == nil || node.ManagerStatus.Addr != cfg.AdvertiseAddr {
		dataPath, err := hostaddr.ResolveDataPath(host)
		if err != nil {
			return err
		}

		node.DataPathAddr = dataPath
	}

	if cfg.DataPathAddr.IsValid() {
		node.DataPathAddr = cfg.DataPathAddr
	}

	node.Spec.Role = swarm.NodeRoleManager
	node.Status.State = swarm.NodeStateReady
	node.Status.Addr = host
	node.ManagerStatus = &swarm.ManagerStatus{Addr: cfg.AdvertiseAddr}
	return nil
}

// acceptRewind starts a new epoch if the only manager lacks a version that a node has seen, because its folder was put
// back from a snapshot. The node would otherwise stay away until the log has grown past that version. With other
// managers the epoch must not change, since they would count as superseded.
func (m *Manager) acceptRewind(ctx context.Context, epoch, version uint64) {
	if servers, _ := m.raft.Servers(); len(servers) != 1 || m.rewound.Load() || m.readBarrier(ctx) != nil {
		return
	}

	isRewound := false
	_, err := m.store.Update(ctx, func(tx *store.Tx) error {
		isRewound = tx.Swarm().Epoch == epoch && tx.Index() < version
		if !isRewound {
			return nil
		}
		return beginEpoch(tx, m.cfg.NodeID)
	})
	if isRewound && err == nil { // the node tries again after an error
		m.rewound.Store(true)
		m.log.Warn("the cluster state is older than what a node has seen: the swarm goes on from it in a new epoch")
	}
}

// beginEpoch starts a new epoch and demotes all managers except the survivor. They keep their records, and their
// tasks until they are marked down. Managers that return become workers; the user removes the rest.
func beginEpoch(tx *store.Tx, survivorID string) error {
	old := tx.Swarm()
	if old == nil {
		return errors.New("the swarm record is missing")
	}

	s := old.Clone().(*cluster.Swarm)
	s.Epoch = cluster.NextEpoch(s.Epoch, rand.Uint32())
	tx.Write(store.PutState(s))
	dropOneTimeTokens(tx)

	for node := range store.List[*cluster.Node](tx.Snapshot) {
		if node.ID == survivorID || node.Spec.Role != swarm.NodeRoleManager && node.ManagerStatus == nil {
			continue
		}

		n := node.Clone().(*cluster.Node)
		n.Spec.Role = swarm.NodeRoleWorker
		n.ManagerStatus = nil
		tx.Write(store.PutBoth(n))
	}

	return nil
}

// epoch returns the swarm's epoch according to this replica, or 0 while it is empty.
func (m *Manager) epoch() uint64 {
	if s := m.store.Snapshot().Swarm(); s != nil {
		return s.Epoch
	}

	return 0
}

package consensus

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/durable"
)

// AmendFunc modifies the records during [Recover], before anything reads them. It may call s.Update once.
type AmendFunc func(ctx context.Context, s *store.Store) error

// keyCurrentTerm is Raft's stable store key for its term.
var keyCurrentTerm = []byte("CurrentTerm")

// Recover makes this manager the group's only member, keeping its whole log, uncommitted entries included. It is for
// a group that has permanently lost its quorum. Other survivors are not informed, so the caller must fence them off.
//
// It needs only Dir, NodeID, Addr, Key, ExpectLog and Log of c. No Consensus may have the directory open. Like Open, it
// rejects a damaged directory.
//
// Recover is atomic: after a crash or an error, the directory holds either the old group or the amended new one.
func Recover(ctx context.Context, c Config, amend AmendFunc) error {
	return c.withOfflineStores(func(logs *logStore, snaps *snapshotStore, t raft.Transport) error {
		if err := checkHistory(logs, snaps, c.ExpectLog); err != nil {
			return err
		}

		f := &amendingFSM{fsm{store.New()}, ctx, amend}
		raftConfig := c.withDefaults().raftConfig(newHclog(c.Log), nil)
		if err := raft.RecoverCluster(raftConfig, f, logs, logs, snaps, t, c.soleVoterConfiguration()); err != nil {
			return fmt.Errorf("making this manager the only member in the swarm's log in %s: %w", c.Dir, err)
		}

		return nil
	})
}

// Seed initializes a directory with the records of s and this manager as the only member. It fails if the directory
// already has a log. It uses the same fields of c as [Recover].
func Seed(c Config, s *store.Store) error {
	return c.withOfflineStores(func(logs *logStore, snaps *snapshotStore, t raft.Transport) error {
		exists, err := raft.HasExistingState(logs, logs, snaps)
		if err != nil {
			return err
		}
		if exists {
			return fmt.Errorf("the directory %s already contains a swarm's log", c.Dir)
		}

		const term = 1
		if err := logs.SetUint64(keyCurrentTerm, term); err != nil {
			return err
		}

		snap := fsmSnapshot{s.Snapshot()}
		sink, err := snaps.Create(raft.SnapshotVersionMax, snap.records.Index(), term, c.soleVoterConfiguration(), 1, t)
		if err != nil {
			return fmt.Errorf("writing the first snapshot: %w", err)
		}

		return snap.Persist(sink)
	})
}

// withOfflineStores opens the log and the snapshots, without starting Raft, and passes them to do.
func (c Config) withOfflineStores(do func(*logStore, *snapshotStore, raft.Transport) error) (err error) {
	if c.NodeID == "" || c.Addr == "" || c.Dir == "" || c.Log == nil || len(c.Key) != keySize {
		return errors.New("consensus: directory, node ID, address, key and logger are required")
	}
	if err := durable.MkdirAll(c.Dir, 0o700); err != nil {
		return fmt.Errorf("creating the directory for the swarm's log: %w", err)
	}

	logs, err := openLogStore(filepath.Join(c.Dir, "log.db"), c.Key)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, logs.Close()) }()

	snaps, err := openSnapshots(c.Dir, c.Key, newHclog(c.Log))
	if err != nil {
		return err
	}

	// Raft needs the transport only to encode addresses.
	_, t := raft.NewInmemTransport(raft.ServerAddress(c.Addr))
	return do(logs, snaps, t)
}

func (c Config) soleVoterConfiguration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter,
		ID:       raft.ServerID(c.NodeID),
		Address:  raft.ServerAddress(c.Addr),
	}}}
}

// amendingFSM is a throwaway state machine that runs amend just before its only snapshot. The amendment gets the
// index after the last entry. In the log, that index goes to the first leader's no-op, so no other change can have
// it.
type amendingFSM struct {
	fsm
	ctx   context.Context
	amend AmendFunc
}

func (a *amendingFSM) Snapshot() (raft.FSMSnapshot, error) {
	before := a.store.Index()
	store.NewLocal(a.store) // lets amend write without Raft
	if err := a.amend(a.ctx, a.store); err != nil {
		return nil, err
	}
	if after := a.store.Index(); after > before+1 {
		return nil, fmt.Errorf("the amendment wrote %d entries, it may write one", after-before)
	}

	return a.fsm.Snapshot()
}

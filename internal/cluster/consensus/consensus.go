// Package consensus replicates the swarm's log across managers, using hashicorp/raft with custom log and snapshot
// stores.
//
// It determines the leader, the membership and the order of entries. It owns the manager's raft directory, in which
// all record data is sealed (encrypted and authenticated). It never interprets an entry, which is the store's job,
// and never decides which nodes may become members.
package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/durable"
)

// Config configures [Open].
type Config struct {
	// Dir holds the log and the snapshots. It is created with mode 0700 if missing.
	Dir string
	// NodeID is this manager's ID, and Addr the host:port at which other managers reach it.
	NodeID, Addr string
	// Layer carries Raft traffic between managers and is closed by Close. Transport, if set, replaces it in tests and
	// the simulator.
	Layer     raft.StreamLayer
	Transport raft.Transport
	// Store receives the committed entries. Open installs the Consensus as its proposer.
	Store *store.Store
	// Key is the 32-byte key that seals the files. It must be the one they were written with.
	Key []byte
	// ExpectLog means that the Raft log is known to have had entries, so an empty one indicates data loss.
	ExpectLog bool
	// SnapshotInterval is the number of entries between two snapshots; 0 means 10,000, which is Swarm's default.
	SnapshotInterval uint64
	// Reserve is how many bytes of disk space the log keeps allocated in advance, so that it can grow on a full disk.
	Reserve int64
	// Tuning overrides the default timeouts.
	Tuning Tuning
	// Probe, if set, lets the simulator observe and intercept writes.
	Probe Probe
	// Log receives this package's and Raft's log messages. It is required.
	Log *slog.Logger
}

// Consensus is this manager's member of the Raft group. All methods are safe for concurrent use.
type Consensus struct {
	cfg        Config
	log        *slog.Logger
	raft       *raft.Raft
	transport  *transport
	logs       *logStore
	snaps      *snapshotStore
	leadership *leadershipQueue
	reads      readBatcher
	inflight   *futureTracker

	reloadMu  sync.Mutex // serializes updates of Raft's reloadable configuration, and guards retention
	retention Retention

	// membershipLock is a semaphore that allows one membership change at a time.
	membershipLock  chan struct{}
	leaderlessSince atomic.Pointer[time.Time] // nil while there is a leader
	watcher         sync.WaitGroup
	stopWatcher     chan struct{} // closed by Close
	closed          chan struct{} // closed once Raft has shut down; futures still queued never resolve

	closeOnce sync.Once
	closeErr  error
}

// Open verifies the log and the snapshots, restores the store from them and starts Raft. A manager that belongs to no
// group yet waits for Bootstrap or for a leader's AddVoter. A sole member becomes leader within milliseconds.
//
// A damaged log or snapshot yields an [ErrDamaged] that names the file and the damage. If there are other managers,
// the remedy is to remove the directory and join again.
func Open(cfg Config) (_ *Consensus, err error) {
	hasTransport := cfg.Layer != nil || cfg.Transport != nil
	if cfg.NodeID == "" || cfg.Addr == "" || cfg.Store == nil || cfg.Log == nil || !hasTransport {
		return nil, errors.New("consensus: node ID, address, store, logger and stream layer are required")
	}
	if len(cfg.Key) != keySize {
		return nil, fmt.Errorf("consensus: the key has %d bytes, it must have %d", len(cfg.Key), keySize)
	}

	cfg = cfg.withDefaults()
	if err := durable.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("creating the directory for the swarm's log: %w", err)
	}

	log := cfg.Log.With("node", cfg.NodeID)
	hlog := newHclog(log)
	logs, err := openLogStore(filepath.Join(cfg.Dir, "log.db"), cfg.Key)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, logs.Close())
		}
	}()

	logs.log = log
	snaps, err := openSnapshots(cfg.Dir, cfg.Key, hlog)
	if err != nil {
		return nil, err
	}
	if err := checkHistory(logs, snaps, cfg.ExpectLog); err != nil {
		return nil, historyError{err}
	}
	if err := logs.shrink(); err != nil {
		return nil, fmt.Errorf("shrinking the swarm's log %s: %w", logs.path, err)
	}

	inner := cfg.Transport
	if inner == nil {
		inner = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  cfg.Layer,
			MaxPool: 3,
			Timeout: rpcTimeout,
			Logger:  hlog,
		})
	}

	c := &Consensus{
		cfg:            cfg,
		log:            log,
		transport:      newTransport(inner),
		logs:           logs,
		snaps:          snaps,
		retention:      Retention{Interval: cfg.SnapshotInterval},
		inflight:       newFutureTracker(),
		membershipLock: make(chan struct{}, 1),
		stopWatcher:    make(chan struct{}),
		closed:         make(chan struct{}),
	}

	// A leader that steps down must not be heard a tick later, which would delay the election.
	c.leadership = newLeadershipQueue(c.transport.beat.open)
	c.transport.beat.period = cfg.Tuning.Heartbeat / beatsPerTimeout
	c.transport.idle.limit = idleTimeouts * cfg.Tuning.Heartbeat
	logs.onStore = c.transport.idle.advance

	disk, machine := cfg.wrapWithProbe(logs)
	c.raft, err = raft.NewRaft(cfg.raftConfig(hlog, c.leadership.notify), machine, disk, disk, snaps, c.transport)
	if err != nil {
		c.leadership.close()
		return nil, errors.Join(fmt.Errorf("starting raft: %w", err), c.transport.Close())
	}

	go c.transport.receive(logs)

	if s, err := c.Servers(); err == nil && isSoleVoter(s, cfg.NodeID) {
		c.checkHeartbeatNow()
	}

	began := time.Now()
	c.leaderlessSince.Store(&began)
	c.watcher.Go(c.watchLeader)
	c.watcher.Go(c.watchLogSize)
	cfg.Store.SetProposer(c)
	return c, nil
}

// checkHistory verifies that the log and the snapshots together cover every entry, because Raft panics on a gap. For
// expectLog, see [Config].
func checkHistory(logs *logStore, snaps *snapshotStore, expectLog bool) error {
	first, err := logs.FirstIndex()
	if err != nil {
		return err
	}

	metas, err := snaps.List()
	if err != nil {
		return fmt.Errorf("listing the snapshots in %s: %w", snaps.dir, err)
	}

	term, err := logs.GetUint64(keyCurrentTerm)
	switch {
	case err != nil:
		return err
	case term == 0 && len(metas) > 0: // a snapshot implies a stored term
		return fmt.Errorf("the swarm's log %s is empty and there are snapshots in %s: it was lost or emptied",
			logs.path, snaps.dir)
	case term == 0 && expectLog:
		return fmt.Errorf("the swarm's log %s is empty and had entries before: it was lost or emptied", logs.path)
	}

	var damage error
	for _, m := range metas {
		if err := snaps.verify(m.ID); err != nil {
			damage = errors.Join(damage, err)
			continue
		}

		if first > m.Index+1 {
			return errors.Join(damage, fmt.Errorf("the swarm's log in %s begins with entry %d "+
				"and the newest good snapshot ends with %d: entries are missing",
				logs.path, first, m.Index))
		}

		return nil
	}

	switch {
	case damage != nil:
		return damage
	case first > 1:
		return fmt.Errorf(
			"the swarm's log in %s begins with entry %d and there is no snapshot in %s with the earlier entries",
			logs.path, first, snaps.dir)
	}

	return nil
}

// Bootstrap creates a group with this manager as its only member. It becomes leader within milliseconds.
func (c *Consensus) Bootstrap() error {
	err := c.raft.BootstrapCluster(c.cfg.soleVoterConfiguration()).Error()
	if errors.Is(err, raft.ErrCantBootstrap) {
		return fmt.Errorf("the directory %s already contains a swarm's log", c.cfg.Dir)
	}
	if err != nil {
		return fmt.Errorf("starting a new log: %w", err)
	}

	c.checkHeartbeatNow()
	return nil
}

// checkHeartbeatNow makes Raft check its heartbeat timer at once, and start an election if no leader was heard from
// within the timeout. A leader sends heartbeats instead. Raft does so whenever the timeout shrinks, so this raises it
// slightly and restores it.
func (c *Consensus) checkHeartbeatNow() {
	c.reloadMu.Lock()
	defer c.reloadMu.Unlock()

	rc := c.raft.ReloadableConfig()
	rc.HeartbeatTimeout = c.cfg.Tuning.Heartbeat + timeoutNudge
	rc.ElectionTimeout = c.cfg.Tuning.Election + timeoutNudge
	err := c.raft.ReloadConfig(rc)

	rc.HeartbeatTimeout = c.cfg.Tuning.Heartbeat
	rc.ElectionTimeout = c.cfg.Tuning.Election
	if err := errors.Join(err, c.raft.ReloadConfig(rc)); err != nil {
		c.log.Warn("cannot start an election early; waiting for raft's timer", "error", err)
	}
}

// IsLeader reports whether this manager believes it is the leader. Only ReadIndex and Propose confirm that with a
// quorum.
func (c *Consensus) IsLeader() bool { return c.raft.State() == raft.Leader }

// Leader returns the leader known to this manager, if any.
func (c *Consensus) Leader() (nodeID, addr string, ok bool) {
	a, id := c.raft.LeaderWithID()
	return string(id), string(a), id != ""
}

// LeaderlessFor returns how long this manager has been without a known leader, or 0 if it has one.
func (c *Consensus) LeaderlessFor() time.Duration {
	since := c.leaderlessSince.Load()
	if _, _, ok := c.Leader(); ok || since == nil {
		return 0
	}
	return time.Since(*since)
}

// LeadershipCh returns a channel that delivers true when this manager gains leadership and false when it loses it, in
// order and without drops. It is meant for a single reader. Close closes it, which also counts as a loss.
func (c *Consensus) LeadershipCh() <-chan bool { return c.leadership.out }

// Stats describes the state of the log, for logging and metrics.
type Stats struct {
	Term uint64
	// LastIndex is the newest entry on disk, CommitIndex the newest that a quorum has, and StoreIndex the newest that
	// the store has applied. The store does not see Raft's no-op and barrier entries.
	LastIndex, CommitIndex, StoreIndex uint64
	// SnapshotIndex is the last entry in the newest snapshot.
	SnapshotIndex uint64
	// LastContact is when the leader was last heard from. On the leader it is the current time.
	LastContact time.Time
}

// Stats returns this manager's current statistics.
func (c *Consensus) Stats() Stats {
	s := Stats{
		Term:        c.raft.CurrentTerm(),
		LastIndex:   c.raft.LastIndex(),
		CommitIndex: c.raft.CommitIndex(),
		StoreIndex:  c.cfg.Store.Index(),
		LastContact: c.raft.LastContact(),
	}
	if m, err := c.snaps.List(); err == nil && len(m) > 0 {
		s.SnapshotIndex = m[0].Index
	}

	if c.IsLeader() {
		s.LastContact = time.Now()
	}

	return s
}

// Run waits until ctx is done and then calls Close. If the store cannot read an entry, it stops early with an
// [ErrDamaged].
func (c *Consensus) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return c.Close()
	case <-c.cfg.Store.Halted():
		err := fmt.Errorf("%w (if a newer version of Shoal wrote it, install that here)", c.cfg.Store.Err())
		return errors.Join(historyError{err}, c.Close())
	}
}

// Close stops Raft, without transferring leadership, and closes the files. The store keeps its records but rejects
// writes.
func (c *Consensus) Close() error {
	c.closeOnce.Do(func() {
		close(c.stopWatcher)
		close(c.logs.closing)
		c.watcher.Wait()

		c.inflight.drain(drainTimeout)
		shutdown := c.raft.Shutdown()
		err := c.transport.Close() // before waiting: shutdown blocks on in-flight requests, even to dead peers
		err = errors.Join(err, shutdown.Error())

		close(c.closed)
		c.leadership.close()
		c.closeErr = errors.Join(err, c.logs.Close())
	})

	return c.closeErr
}

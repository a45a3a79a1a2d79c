package consensus

import (
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// The defaults of Tuning, followed by fixed limits.
const (
	// defaultHeartbeatTimeout is how long a follower tolerates a silent leader; see watchLeader. The leader sends a
	// heartbeat every fifth of that, so the timeout ends within a second of its death, and no sooner than 0.8 s into
	// a stall. With pre-vote, an election needs a quorum that has timed out. So three managers fail over once both
	// survivors have (Swarm takes 11 s), and one stalled follower changes nothing.
	defaultHeartbeatTimeout = time.Second
	// defaultElectionTimeout is how long a candidate waits for votes, randomized up to double. Raft requires at least
	// the heartbeat timeout.
	defaultElectionTimeout = defaultHeartbeatTimeout
	// defaultLeaseTimeout is how long a leader may go without hearing from a quorum before it steps down. Stalls of
	// its own host count too, so this is Raft's maximum, five times the longest gap between heartbeats. Reads do not
	// rely on it.
	//
	// Timeouts of 100 ms would speed up a sole manager's first election. But the lease cannot be raised at run time,
	// and one that short would depose every leader of a larger group. See checkHeartbeatNow instead.
	defaultLeaseTimeout = defaultHeartbeatTimeout
	// defaultCommitTimeout is how long an idle leader waits before it tells followers the commit index, randomized up
	// to double. Agents and readers on followers see a change that much later. A rolling update waits for that three
	// times per task. Repetitions wait at the [idleGate], so a short timeout costs an idle manager nothing.
	defaultCommitTimeout = 2 * time.Millisecond
	// defaultSnapshotInterval is Swarm's default, in entries.
	defaultSnapshotInterval = 10_000
	// defaultSnapshotCheckInterval is how often Raft checks whether a snapshot is due, randomized up to double. At
	// 10,000 entries a second, that already lets 200,000 entries pile up.
	defaultSnapshotCheckInterval = 10 * time.Second
	// defaultLogBytes holds 10,000 ordinary entries, but only 15 of the largest.
	defaultLogBytes = 64 << 20

	// rpcTimeout limits one request between managers. It leaves time for a slow disk to store the entries.
	rpcTimeout = 10 * time.Second
	// idleTimeouts is how many heartbeat timeouts a request may wait at the [idleGate].
	idleTimeouts = 5
	// maxAppendEntries limits the number of entries in one request. It is Raft's default; see also maxAppendBytes.
	maxAppendEntries = 64
	// operationTimeout applies when the caller's context has no deadline.
	operationTimeout = 30 * time.Second
	// timeoutNudge is how much checkHeartbeatNow briefly raises the timeouts.
	timeoutNudge = time.Millisecond
)

// Tuning holds timeouts and sizes for tests and unusual networks. Zero fields take the defaults given in parentheses.
type Tuning struct {
	// Heartbeat is how long a follower tolerates a silent leader before it starts an election (1 s).
	Heartbeat time.Duration
	// Election is how long a candidate waits for votes (1 s). It must be at least Heartbeat.
	Election time.Duration
	// Lease is how long a leader may go without a quorum before it steps down (1 s). It must not exceed Heartbeat,
	// and should span several gaps between heartbeats, each up to Heartbeat/5.
	Lease time.Duration
	// Commit is how long an idle leader waits before it announces the commit index (2 ms).
	Commit time.Duration
	// SnapshotCheck is how often Raft checks whether a snapshot is due (10 s).
	SnapshotCheck time.Duration
	// TrailingLogs is how many entries before a snapshot stay in the log for lagging followers. It defaults to the
	// snapshot interval.
	TrailingLogs uint64
	// LogBytes limits the size of the entries between two snapshots, and of those kept before one (64 MiB each).
	LogBytes int64
}

func (t Tuning) withDefaults() Tuning {
	setDefault := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}

	setDefault(&t.Heartbeat, defaultHeartbeatTimeout)
	setDefault(&t.Election, max(defaultElectionTimeout, t.Heartbeat))
	setDefault(&t.Lease, min(defaultLeaseTimeout, t.Heartbeat))
	setDefault(&t.Commit, defaultCommitTimeout)
	setDefault(&t.SnapshotCheck, defaultSnapshotCheckInterval)
	if t.LogBytes == 0 {
		t.LogBytes = defaultLogBytes
	}

	return t
}

func (c Config) withDefaults() Config {
	c.Tuning = c.Tuning.withDefaults()
	if c.SnapshotInterval == 0 {
		c.SnapshotInterval = defaultSnapshotInterval
	}
	return c
}

func (c Config) raftConfig(log hclog.Logger, notify chan<- bool) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.NodeID)
	r.HeartbeatTimeout = c.Tuning.Heartbeat
	r.ElectionTimeout = c.Tuning.Election
	r.LeaderLeaseTimeout = c.Tuning.Lease
	r.CommitTimeout = c.Tuning.Commit
	r.MaxAppendEntries = maxAppendEntries
	r.BatchApplyCh = true
	r.SnapshotThreshold = c.SnapshotInterval
	r.SnapshotInterval = c.Tuning.SnapshotCheck
	r.TrailingLogs = c.Tuning.TrailingLogs
	if r.TrailingLogs == 0 {
		r.TrailingLogs = c.SnapshotInterval
	}

	r.ShutdownOnRemove = false // the caller of Open calls Close
	r.NoLegacyTelemetry = true
	r.NotifyCh = notify
	r.Logger = log
	return r
}

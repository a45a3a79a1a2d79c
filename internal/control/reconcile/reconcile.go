// Package reconcile is the leader's control loop. It defines the [Planner] interface and the [Runner] that drives all
// planners. The planners themselves, and with them all policy, are in the subpackages.
//
// A planner is a pure function from a store snapshot to groups of changes. The runner supplies time and IDs, and
// commits the result. It works in rounds: it collects the keys that store events have made dirty, plans them all on
// one snapshot, and proposes the groups. A group conflicts if a record has changed since the snapshot, in which case
// its key is planned again. A new leader starts with every key dirty.
//
// Tasks that a planner creates are visible to later planners in the same round; see [Env.WaitingTasks].
package reconcile

import (
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Key identifies a unit of planning, usually by a record's ID.
type Key string

// Planner makes one kind of decision. It must keep no state between calls.
type Planner interface {
	// Name identifies the planner in logs and in [Runner.Poke].
	Name() string
	// Keys returns the keys that an event makes dirty. For a Reset event, the runner calls AllKeys instead.
	Keys(snap *store.Snapshot, e store.Event) []Key
	// AllKeys returns every key. A new leader plans them all.
	AllKeys(snap *store.Snapshot) []Key
	// Plan returns the changes needed for a key. It returns no groups once the desired state is reached.
	Plan(snap *store.Snapshot, key Key, env Env) Plan
}

// Env holds a planner's inputs other than the snapshot.
type Env struct {
	// Now is the current swarm time: the leader's clock, continued monotonically from the Raft log.
	Now time.Time
	// Jump is the latest jump of the leader's clock; see [Env.DeletionTime].
	Jump store.ClockJump
	// NewID returns an ID for a new record.
	NewID func() string
	// Observed provides the state that is not in the store.
	Observed Observed
	// drafts holds the tasks created earlier in this round; see WaitingTasks.
	drafts []*cluster.Task
}

// jumpHold is how long a forward jump of the clock must stand before records are deleted because of it.
const jumpHold = 24 * time.Hour

// DeletionTime returns when to delete a record that expires at the given time. That is later if the clock has just
// jumped over the expiry, and may yet be corrected.
func (e Env) DeletionTime(expiry time.Time) time.Time {
	if expiry.After(e.Jump.At.Add(-e.Jump.By)) && expiry.Before(e.Jump.At) {
		return e.Jump.At.Add(jumpHold)
	}
	return expiry
}

// Observed provides volatile information about nodes that never goes through Raft. It is safe for concurrent use.
//
// Its times are swarm time, like Env.Now. An implementation keeps a monotonic reading and returns store.Now minus its
// age, so that a jump of the host's clock does not make nodes appear down.
type Observed interface {
	// LastHeard returns when any manager last heard from the node. ok is false if none has since this manager became
	// the leader.
	LastHeard(nodeID string) (at time.Time, ok bool)
	// LeaderSince returns when this manager became the leader. A node's silence counts only from then.
	LeaderSince() time.Time
	// Applied returns the store version of the network state in the node's kernel, or 0 if it is unknown.
	Applied(nodeID string) uint64
	// Usage returns a task's most recently reported resource usage. ok is false if there is none; only tasks of
	// autoscaled services are measured.
	Usage(taskID string) (u cluster.Usage, ok bool)
}

// ClockObserver is an optional interface of an [Observed].
type ClockObserver interface {
	// ClockOffset returns how far the node's clock is ahead of its manager's, or 0 if the difference is negligible.
	ClockOffset(nodeID string) time.Duration
}

// DepartureObserver is an optional interface of an [Observed].
type DepartureObserver interface {
	// Gone reports whether the node announced that it is leaving and has not been heard from since.
	Gone(nodeID string) bool
}

// BacklogObserver is an optional interface of an [Observed].
type BacklogObserver interface {
	// HasBacklog reports whether live nodes may be silent because the managers have not got to them yet.
	HasBacklog() bool
	// DeafTime returns for how much of a node's present silence the managers were too slow to hear it.
	DeafTime(nodeID string) time.Duration
	// MayBeMoving reports whether a silent node may be on its way from a lost manager to another.
	MayBeMoving(n *cluster.Node) bool
}

// StopObserver is an optional interface of an [Observed].
type StopObserver interface {
	// StoppedAt returns when the node announced that its daemon stops. ok is false if it has been heard from since.
	StoppedAt(nodeID string) (at time.Time, ok bool)
	// MachineLost reports whether the machine of a stopped daemon has ceased to answer.
	MachineLost(nodeID string) bool
}

// LeaseObserver is an optional interface of an [Observed].
type LeaseObserver interface {
	// RefusedFor returns a lower bound of how long the volumes of a move have been refusing leases. Unlike swarm time,
	// it never jumps ahead.
	RefusedFor(moveID string) time.Duration
}

// Plan is the result of planning one key. It is plain data.
type Plan struct {
	// Groups holds the changes. Each group commits or conflicts independently.
	Groups []store.Group
	// ReplanAt is when to replan the key even if nothing changes. Zero means never.
	ReplanAt time.Time
	// ReplanAll makes every planner plan all its keys in the next round. It is for changes that their Keys ignore.
	ReplanAll bool
	// Reason explains the planner's latest decision to a user, who gets it from [Runner.Reason].
	Reason string
}

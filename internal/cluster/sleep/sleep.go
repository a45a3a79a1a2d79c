// Package sleep describes services that stop while they are not in use, and start again for the next request. It has
// the state that the leader stores, what the edge learns of it, and what nodes report.
// See docs/internals/design/sleep.md.
//
//	awake ──> settling ──> asleep ──> waking ──> awake
//	             │                       └─────> backing up ──> settling, or awake
//	             └──> awake
//
// The services of a stack take each step together, except that each ends its waking by itself.
package sleep

import "time"

// Phase is where a service is between two periods of use.
type Phase string

// The phases. A service that is simply awake has no [State].
const (
	// Settling means that the tasks still run, while each edge confirms that it has no open request and keeps new ones
	// waiting.
	Settling Phase = "settling"
	// Asleep means that each replica is stopped, or about to be, and has a prepared task that waits for its start.
	Asleep Phase = "asleep"
	Waking Phase = "waking"
	// BackingUp means that the service runs only because a backup needs its dump hook, or for [ForRestore].
	BackingUp Phase = "backing-up"
)

// MaxWakeTime is how long services wait for each other as they wake or fall asleep. A service that has not started by
// then counts as down.
const MaxWakeTime = 2 * time.Minute

// Cause says what wakes a stack. It continues the words "wakes for".
type Cause string

// The causes of waking.
const (
	ForRequest Cause = "a request"
	ForCall    Cause = "a call from another service"
	ForCommand Cause = "a command"
	ForChange  Cause = "a change"
	ForJob     Cause = "a job"
	ForBackup  Cause = "a backup"
	// ForRestore starts a stack once after the restore of a swarm, to show that it works.
	ForRestore Cause = "a restore"
)

// State is a service's part in its stack's sleep. Its methods accept nil, which means awake.
type State struct {
	Phase Phase
	// Since is when the phase began, in swarm time.
	Since time.Time
	// Nap tells this sleep from earlier ones. It is the version of the cluster state on which it was decided.
	Nap uint64
	// SpecVersion is the service's version at that time. A later one wakes the stack.
	SpecVersion uint64
	// IsForced means that a user has asked for the next phase. Then only new requests prevent the sleep, and waking
	// does not wait for memory.
	IsForced bool `json:",omitempty"`
	// UsedUntil is when the stack last fell asleep after being in use. A later backup has all of its data.
	UsedUntil time.Time `json:",omitzero"`
	// Memory is what the largest of the service's tasks last used, in bytes, or 0 if that is unknown.
	Memory int64 `json:",omitempty"`

	// Cause is set once the stack should wake, and WantedAt is its place in the queue for memory. Shortage says why it
	// has to wait there. It stays after the visitor has given up, until the stack would fit.
	Cause    Cause     `json:",omitempty"`
	WantedAt time.Time `json:",omitzero"`
	Shortage string    `json:",omitempty"`

	// AwaitsStack means that the service is waking, and that its visitors wait for other services of its stack even if
	// its own tasks are ready.
	AwaitsStack bool `json:",omitempty"`
	// StopTime is the grace period of a task that was still stopping when the stack was asked for. Visitors wait that
	// much longer. HasTrouble means that the service or a dependency cannot start, as on a lost node.
	StopTime   time.Duration `json:",omitempty"`
	HasTrouble bool          `json:",omitempty"`
}

// Is reports whether the service is in a phase.
func (s *State) Is(p Phase) bool { return s != nil && s.Phase == p }

// IsDormant reports whether the service takes no requests because of its sleep.
func (s *State) IsDormant() bool { return s != nil && s.Phase != BackingUp }

// Route is what the edge knows of a service's sleep. It is zero for a service that never sleeps.
type Route struct {
	// Patience is how long a request waits for the service to wake.
	Patience time.Duration
	// Nap is that of the [State] while the service is dormant, or else 0.
	Nap uint64 `json:",omitempty"`
	// IsAsleep means that the service's tasks get no new requests, even if they still run.
	IsAsleep bool `json:",omitempty"`
	// HasTrouble means that the service cannot wake now, so browsers are not told that it is starting.
	HasTrouble bool `json:",omitempty"`
}

// MaxReported bounds each map of a [Report], which must fit into a heartbeat. A service that is left out stays awake.
const MaxReported = 200

// Report is what a node sends with each heartbeat while it has a part in a service that may sleep. Its maps are keyed
// by service ID.
type Report struct {
	// Traffic comes from the node's edge.
	Traffic map[string]Traffic `json:",omitempty"`
	// Work has the services whose tasks run on the node, or are waited for there.
	Work map[string]Work `json:",omitempty"`
	// Calls has the connections to those services from containers that do not sleep with them. It belongs to level 8.
	Calls map[string]Traffic `json:",omitempty"`
	// FreeMemory is what new tasks could use without swapping, in bytes. Both are 0 if the node cannot tell.
	FreeMemory  int64 `json:",omitempty"`
	TotalMemory int64 `json:",omitempty"`
}

// IsAwaited reports whether a request or a session waits for a service to wake. r may be nil.
func (r *Report) IsAwaited() bool {
	if r == nil {
		return false
	}

	for _, t := range r.Traffic {
		if t.IsAwaited {
			return true
		}
	}
	for _, c := range r.Calls {
		if c.IsAwaited {
			return true
		}
	}
	for _, w := range r.Work {
		if w.IsAwaited {
			return true
		}
	}
	return false
}

// Traffic is an edge's view of one service. It counts only requests that have passed their route's middlewares.
type Traffic struct {
	// IdleFor is the time since the last request ended, or since the edge began to watch.
	IdleFor time.Duration `json:",omitempty"`
	// IsOpen means that a request, such as a WebSocket, has not ended.
	IsOpen bool `json:",omitempty"`
	// Nap is that of the edge's [Route]. IsAwaited means that a request has arrived during it, a short time ago.
	Nap       uint64 `json:",omitempty"`
	IsAwaited bool   `json:",omitempty"`
}

// Work is a node's view of its tasks of one service.
type Work struct {
	// IdleFor is the time since one of them last used the CPU or had a session, or since the node began to watch.
	IdleFor time.Duration `json:",omitempty"`
	// HasSession means that an exec or a port forward is open, or has just ended.
	HasSession bool `json:",omitempty"`
	// IsAwaited means that such a session waits for a task that is asleep.
	IsAwaited bool `json:",omitempty"`
	// Memory is what the largest of them uses without the file cache, in bytes, or 0 before the first measurement.
	Memory int64 `json:",omitempty"`
	// Output says what a task that listens on no port has last done, such as "has written a log line", and QuietFor how
	// long ago that was, or since when the node has watched. QuietFor is 0 only if all tasks listen. Both belong to
	// level 8.
	Output   string        `json:",omitempty"`
	QuietFor time.Duration `json:",omitempty"`
}

// IsNews reports whether the leader should learn of traffic at once, since it differs from the earlier in what a
// request or a stack's sleep may be waiting for.
func IsNews(traffic, earlier map[string]Traffic) bool {
	for id, t := range traffic {
		if old := earlier[id]; t.Nap != 0 && (t.Nap != old.Nap || t.IsAwaited != old.IsAwaited) {
			return true
		}
	}
	return false
}

package cluster

import (
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

const (
	// PortPatience is how long a new task may take to listen on its [Task.ExpectedPorts]. It then counts as running
	// without them.
	PortPatience = time.Minute
	// IdleTime is how long a task that is not ready must have done nothing to be [Startup.IsIdle].
	IdleTime = time.Minute
	// RestTime is the same for [Startup.IsResting].
	RestTime = 10 * time.Second
	// MaxSettleTime is how long a task is watched at most while its start uses the CPU.
	MaxSettleTime = 30 * time.Second

	// firstEphemeralPort is the lowest port that Linux gives to a program which asks for any.
	firstEphemeralPort = 32768
)

// Startup is what a node has seen of a task's start, besides its health and its sockets.
type Startup struct {
	// IsIdle means that the task is not ready, and has used no CPU, disk or outbound connection for [IdleTime].
	IsIdle bool `json:",omitempty"`
	// IsOnlyConnected means that the task would be idle but for an outbound connection. It may be waiting for an answer,
	// or merely keep a pool of connections.
	IsOnlyConnected bool `json:",omitempty"`
	// IsUnconnected means that the task had no outbound connection when it became overdue, so it was not migrating a
	// database elsewhere.
	IsUnconnected bool `json:",omitempty"`
	// IsResting means that the task is not ready although it listens. For [RestTime] it has used no CPU or disk, has
	// kept its listeners, and has neither used an outbound connection nor waited on one.
	IsResting bool `json:",omitempty"`
	// IsCalled means that the task is resting, while another task of its stack and node waits to connect to one of
	// its [Task.ExpectedPorts].
	IsCalled bool `json:",omitempty"`
	// IsSettling means that the task runs, has answered nobody, and still uses the CPU for its start, so it
	// may yet crash.
	IsSettling bool `json:",omitempty"`
	// MayHaveConnected means that the task has opened a TCP connection, over which it may have migrated a database, or
	// that its node cannot tell. A node looks only if [Readiness.ReportsWrites] is set.
	MayHaveConnected bool `json:",omitempty"`
	// HasMissedPorts means that the node has waited in vain for at least one of the [Task.ExpectedPorts].
	HasMissedPorts bool `json:",omitempty"`
}

// Expectation is what a new task should do before it counts as running, if it can do so in time.
type Expectation struct {
	Ports []uint16
}

// ExpectPorts returns the expectation that a task listens on the ports, or nil if there are none.
func ExpectPorts(ports []uint16) *Expectation {
	if len(ports) == 0 {
		return nil
	}
	return &Expectation{Ports: ports[:min(len(ports), MaxSockets)]}
}

// ExpectedPorts returns the TCP ports for which the task waits up to [PortPatience] before it counts as running. They
// are the targets of its published ports or, without those and routes, the ports on which the task before it listened.
func (t *Task) ExpectedPorts() []uint16 {
	if t.Expectation == nil {
		return nil
	}
	return t.Expectation.Ports
}

// ListServedPorts returns the sorted ports on which the task is known to accept connections from outside its container.
// It leaves out the ports that the kernel has chosen, since the next task will have others.
func (t *Task) ListServedPorts() (ports []uint16) {
	if t.Sockets == nil {
		return nil
	}

	for _, socket := range t.Sockets.Listening {
		if socket.Port() < firstEphemeralPort && t.Serves(socket.Port()) {
			ports = append(ports, socket.Port())
		}
	}

	slices.Sort(ports)
	return slices.Compact(ports)
}

// HasListener reports whether the task is known to listen on any address but loopback.
func (t *Task) HasListener() bool {
	if t.Sockets == nil {
		return false
	}

	isOutward := func(socket netip.AddrPort) bool { return !socket.Addr().IsLoopback() }
	return len(t.Sockets.Forwarded) > 0 || slices.ContainsFunc(t.Sockets.Listening, isOutward)
}

// HasNewListener reports whether the task is known to listen on an address or a port on which an earlier task did not.
// Ports that the kernel has chosen do not count.
func (t *Task) HasNewListener(earlier *Task) bool {
	if t.Sockets == nil || earlier.Sockets == nil || len(earlier.Sockets.Only) > 0 {
		return false
	}

	return slices.ContainsFunc(t.Sockets.Listening, func(socket netip.AddrPort) bool {
		// Each task has an address of its own, so only loopback makes a difference.
		isSame := func(old netip.AddrPort) bool {
			return old.Port() == socket.Port() && old.Addr().IsLoopback() == socket.Addr().IsLoopback()
		}
		return socket.Port() < firstEphemeralPort && !slices.ContainsFunc(earlier.Sockets.Listening, isSame)
	})
}

// ListensOnlyOnLoopback reports whether the task listens, and nothing outside its container can reach it.
func (t *Task) ListensOnlyOnLoopback() bool {
	return t.Sockets != nil && len(t.Sockets.Listening) > 0 && !t.HasListener()
}

// HasOwnMonitorPeriod reports whether the service says how long a new task must stay up.
func HasOwnMonitorPeriod(spec *swarm.ServiceSpec) bool {
	return spec.UpdateConfig != nil && spec.UpdateConfig.Monitor != 0
}

package agent

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/wait"
)

const (
	// listenTimeout is how long a container without a health check gets to start listening, unless its task awaits
	// certain ports. Most need milliseconds. The limit is short because some never listen, and Docker does not wait.
	listenTimeout = time.Second
	// The pause between two checks of a new container's sockets grows by half each time, within these bounds. A check
	// may walk the kernel's socket tables, so a steady pace could cost a slow server more than its start.
	minListenBackoff = 5 * time.Millisecond
	maxListenBackoff = 100 * time.Millisecond
	// acceptTimeout bounds all the test connections of one check. They do not leave the node.
	acceptTimeout = 500 * time.Millisecond
	// maxSocketChanges is how often a container's listeners may change before only the routed and published ones are
	// reported. Each report is a write to the Raft log, and some programs open a listener for each transfer.
	maxSocketChanges = 10
)

// embeddedDNSAddr is where the daemon itself listens in a container's network namespace.
var embeddedDNSAddr = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// socketHistory is what a runner remembers from one check of its container's sockets to the next.
type socketHistory struct {
	listening []netip.AddrPort
	changes   int      // how often listening has changed
	lasting   []uint16 // the result of chooseLastingPorts
	// The ports that have accepted a test connection are not connected to again.
	forwarded []uint16 // see [cluster.Sockets]
	dualStack []uint16 // those with a socket on :: alone
}

// waitUntilListening waits briefly for the container to accept connections. The routing mesh sends a task traffic as
// soon as it is reported running, so an earlier report would cause refused connections. It skips tasks that are not
// on the mesh, and those that the [monitor] declares ready.
func (r *runner) waitUntilListening(taskCtx context.Context, info *container.InspectResponse) {
	t := r.currentTask()
	if info.State.Health != nil || awaitsPorts(t) || !t.MeshAddr().IsValid() {
		return
	}

	r.report(swarm.TaskStateStarting, "starting", "", runningStatus(info))
	ctx, cancel := context.WithTimeout(taskCtx, listenTimeout)
	defer cancel()

	for backoff := minListenBackoff; ; backoff = min(backoff*3/2, maxListenBackoff) {
		// Give up on an error: the container may have exited.
		if ok, err := r.agent.cfg.Host.Listens(info.State.Pid); ok || err != nil {
			break
		}
		if wait.Sleep(ctx, backoff) != nil {
			break
		}
	}

	// The sockets then share a write to the Raft log with the running state.
	t = r.readSockets(t, info)
	if hasListener(t.Sockets) {
		r.testPorts(taskCtx, t, info)
		r.reportSockets(t.Sockets)
	}
}

func hasListener(s *cluster.Sockets) bool { return s != nil && len(s.Listening)+len(s.Forwarded) > 0 }

// awaitedPorts returns the ports that the task must serve before it counts as running.
func awaitedPorts(t *cluster.Task) (routed []cluster.RoutedPort, published []uint16) {
	if t.Readiness == nil || !t.Readiness.AwaitsPorts {
		return nil, nil
	}

	for _, port := range t.AwaitedPorts {
		if slices.Contains(t.Readiness.Published, port) { // the service may have dropped it since
			published = append(published, port)
		}
	}

	return t.Readiness.Routed, published
}

func awaitsPorts(t *cluster.Task) bool {
	routed, published := awaitedPorts(t)
	return len(routed)+len(published)+len(expectedPorts(t)) > 0
}

// watchedPorts returns the task's routed, published and expected ports. If there are too many, the awaited ones have
// priority.
func watchedPorts(t *cluster.Task) []uint16 {
	if t.Readiness == nil {
		return nil
	}

	var routed, ports []uint16
	for _, p := range t.Readiness.Routed {
		routed = append(routed, p.PortOf(t))
	}

	_, awaited := awaitedPorts(t)
	for _, port := range slices.Concat(routed, awaited, expectedPorts(t), t.Readiness.Published) {
		if len(ports) < cluster.MaxSockets && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}

	return ports
}

// readSockets returns a copy of the task with its container's exposed port and present sockets. The sockets are nil if
// the managers have no use for them, or if the host cannot list them.
func (r *runner) readSockets(t *cluster.Task, info *container.InspectResponse) *cluster.Task {
	t = cluster.ShallowCopy(t)
	t.ExposedPort = exposedPort(info.Config)
	t.Sockets = nil

	ports := watchedPorts(t)
	if len(ports) == 0 && (t.Readiness == nil || !t.Readiness.ReportsSockets) {
		return t
	}

	// After any other error the process is probably exiting. The test connections show whether it still serves.
	listening, err := r.agent.cfg.Host.ListSockets(info.State.Pid)
	if errors.Is(err, errors.ErrUnsupported) {
		return t
	}

	t.Sockets = r.socketHistory.record(listening, ports)
	return t
}

// record notes a container's listeners, and returns those that are worth reporting.
func (h *socketHistory) record(listening []netip.AddrPort, watched []uint16) *cluster.Sockets {
	listening = slices.DeleteFunc(listening, func(s netip.AddrPort) bool { return s.Addr() == embeddedDNSAddr })
	if !slices.Equal(listening, h.listening) {
		h.listening = listening
		h.changes++
	}

	if len(listening) <= cluster.MaxSockets && h.changes <= maxSocketChanges {
		return &cluster.Sockets{Listening: listening}
	}

	// Without watched ports, the lowest are the likeliest to last.
	if len(watched) == 0 {
		watched = h.chooseLastingPorts(listening)
	}

	sockets := &cluster.Sockets{Only: watched}
	for _, s := range listening {
		if slices.Contains(watched, s.Port()) && len(sockets.Listening) < cluster.MaxSockets {
			sockets.Listening = append(sockets.Listening, s)
		}
	}

	return sockets
}

// chooseLastingPorts returns the lowest of the ports, and the same ports at each later call.
func (h *socketHistory) chooseLastingPorts(listening []netip.AddrPort) []uint16 {
	const count = 4

	if h.lasting == nil {
		for _, s := range listening {
			h.lasting = append(h.lasting, s.Port())
		}
		slices.Sort(h.lasting)
		h.lasting = slices.Compact(h.lasting)
		h.lasting = h.lasting[:min(len(h.lasting), count)]
	}
	return h.lasting
}

// testPorts completes the result of readSockets where the socket table leaves a doubt. A port may accept a connection
// without a socket, and a socket on :: may or may not take IPv4.
func (r *runner) testPorts(ctx context.Context, t *cluster.Task, info *container.InspectResponse) {
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()

	addr := containerAddr(t, info)
	accepts := func(port uint16) bool {
		return addr.IsValid() && r.agent.cfg.Host.Accepts(ctx, netip.AddrPortFrom(addr, port))
	}

	// A program in the mode swarm gets no connection that Docker would not have made.
	testsIPv4 := addr.Is4() && t.Readiness.AwaitsPorts && hasPublicPorts(t)

	history := &r.socketHistory
	var forwarded []uint16
	for _, port := range watchedPorts(t) {
		isInDoubt := testsIPv4 && hasOnlyIPv6Socket(t, port) && !slices.Contains(history.dualStack, port)

		switch {
		case isInDoubt && accepts(port):
			history.dualStack = append(history.dualStack, port)
		case isInDoubt:
			// Only a refusal is proof. The connection may also have timed out on a busy host.
			if r.agent.cfg.Host.Reachable(ctx, netip.AddrPortFrom(addr, port)) && !accepts(port) && ctx.Err() == nil {
				t.Sockets.IPv6Only = append(t.Sockets.IPv6Only, port)
			}
		case t.Serves(port):
		case slices.Contains(history.forwarded, port) || accepts(port):
			forwarded = append(forwarded, port)
		}
	}

	t.Sockets.Forwarded = forwarded
	history.forwarded = forwarded
}

// hasOnlyIPv6Socket reports whether the task serves a port only if its socket on :: takes IPv4 too.
func hasOnlyIPv6Socket(t *cluster.Task, port uint16) bool {
	without := cluster.ShallowCopy(t)
	without.Sockets = &cluster.Sockets{Listening: t.Sockets.Listening, IPv6Only: []uint16{port}}
	return t.Serves(port) && !without.Serves(port)
}

// containerAddr returns the address at which the host reaches the task's container, or the zero address.
func containerAddr(t *cluster.Task, info *container.InspectResponse) netip.Addr {
	if addr := t.MeshAddr(); addr.IsValid() || info.NetworkSettings == nil {
		return addr
	}
	if bridge := info.NetworkSettings.Networks[cluster.BridgeNetwork]; bridge != nil {
		return bridge.IPAddress
	}
	return netip.Addr{}
}

// sameSockets reports whether a and b, which may be nil, say the same.
func sameSockets(a, b *cluster.Sockets) bool {
	if a == nil || b == nil {
		return a == b
	}

	return slices.Equal(a.Listening, b.Listening) &&
		slices.Equal(a.Forwarded, b.Forwarded) &&
		slices.Equal(a.Only, b.Only) &&
		slices.Equal(a.IPv6Only, b.IPv6Only)
}

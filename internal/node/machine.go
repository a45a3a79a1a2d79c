package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"time"

	apinetwork "github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/agent"
	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/edge/floating"
	"shoal.dev/shoal/internal/edge/process"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/monitor/tasklog"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/attach"
	"shoal.dev/shoal/internal/network/probe"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/node/config"
	"shoal.dev/shoal/internal/node/diskcleanup"
	"shoal.dev/shoal/internal/volume/keeper"
)

// Machine holds the host facilities that a daemon uses. [Run] uses the real host; the simulator supplies fakes. Only
// Engine and Kernel are required.
type Machine struct {
	Builder engine.Builder
	Engine  Engine
	Kernel  Kernel
	Logs    LogStore
	Volumes keeper.Engine
	Kept    engine.KeptImages
	Sharing engine.Sharing
	Blobs   engine.Blobs
	Storage Storage
	// Listens reports whether the container of process pid accepts connections from outside.
	Listens func(pid int) (bool, error)
	// ListSockets returns the listening TCP sockets in the container of process pid.
	ListSockets func(pid int) ([]netip.AddrPort, error)
	// ReadOutbound describes the TCP connections that the container of process pid has opened.
	ReadOutbound func(pid int) (sockets.Outbound, error)
	// CountOutsideData is for the same field of [agent.Config].
	CountOutsideData func(pid int) (sent, received int64, err error)
	// ListProcesses, ListConnections and ResetConnection are for the same fields of [agent.Config].
	ListProcesses   func(pid int, signal string) []agent.Process
	ListConnections func(pid int) ([]sockets.Connection, error)
	ResetConnection func(pid int, c sockets.Connection) error
	// Accepts reports whether a TCP connection to a local container succeeds.
	Accepts func(context.Context, netip.AddrPort) bool
	// DialTask is for the same field of [agent.Config].
	DialTask func(context.Context, netip.AddrPort) (net.Conn, error)
	// DockerPorts returns the listeners of a Docker daemon on the host.
	DockerPorts func() []sockets.Listener
	// SetDockerPaths applies daemon.json's docker-paths.
	SetDockerPaths func(toShoal bool)
	// Tools backs the socket that stands in for Docker's.
	Tools httpapi.ToolSupport
	// PingNetwork returns unless a change to the network hangs.
	PingNetwork func()
	// NetworkErr returns why the overlay network with an ID is not as desired, or nil.
	NetworkErr func(id string) error
	// Routed returns the prefixes covered by the host's addresses and routes.
	Routed func() ([]netip.Prefix, error)
	// GatewayRoutes returns the networks that the host reaches through a gateway.
	GatewayRoutes func() ([]netip.Prefix, error)
	// Addrs returns the host's own addresses; see cluster.Node.
	Addrs func() []netip.Addr
	// UnsupportedLimits is for the same field of cluster.Node.
	UnsupportedLimits []string
	// SingleNodeCause is why the host can only be the single node of a swarm, or nil.
	SingleNodeCause error
	// UplinkMTU and ReachedNodes are the sources of [cluster.Uplink]. Both or neither are set.
	UplinkMTU    func(tunnelAddr netip.Addr) int
	ReachedNodes func() []string
	// Reachable reports whether an address on the routing mesh responds. A refused connection is a response.
	Reachable func(context.Context, netip.AddrPort) bool
	// TunnelTo returns the host's end of the tunnel to a node, for test packets.
	TunnelTo func(ctx context.Context, nodeID string, wireGuard bool) (*probe.Tunnel, error)
	// Measure reads the counters of the whole machine.
	Measure func() usage.Counters
	// Memory returns how many bytes new programs could use without swapping, and how many there are.
	Memory func() (free, total int64)
	// Maintenance tells how up to date the host's software is.
	Maintenance func() usage.Maintenance
	// Attach connects standalone containers to swarm networks. It must be the one that Engine uses.
	Attach *attach.Sandboxes
	// Edge runs the HTTP proxy.
	Edge Edge
	// Floating holds the swarm's floating addresses.
	Floating floating.Host
	// Dial and Listen replace TCP between nodes.
	Dial   link.Dialer
	Listen func(addr string) (net.Listener, error)
	// Clock replaces time.Now for the timestamps of log entries and for certificate renewal. It may jump.
	Clock func() time.Time
	// Uptime replaces the clock by which old data expires.
	Uptime func() time.Duration
	// Hostname replaces the kernel's in the node's description.
	Hostname string
	// ShuttingDown replaces asking the init system whether the machine is going down.
	ShuttingDown func() bool
	// DiskUsed replaces measuring how full the data directory's disk is, in percent.
	DiskUsed func() (int, error)
	// Power replaces the init system for reboots.
	Power httpapi.Power
	// RunChild replaces the process that reads Git repositories and deploys their commits.
	RunChild func(context.Context, child.Call) error
	// Probe observes a manager's Raft log.
	Probe consensus.Probe
}

func (m *Machine) now() time.Time {
	if m.Clock != nil {
		return m.Clock()
	}

	return time.Now()
}

func (m *Machine) measure() usage.Counters {
	if m.Measure == nil {
		return usage.EmptyCounters()
	}

	return m.Measure()
}

// clockPollInterval is how often sleepUntil checks whether the clock has jumped.
const clockPollInterval = time.Minute

// sleepUntil waits until the host's clock reaches at, wake delivers a value, or ctx is done. It tolerates clock
// jumps, such as after a suspend or after booting without a battery-backed clock.
func (m *Machine) sleepUntil(ctx context.Context, at time.Time, wake <-chan struct{}) error {
	for {
		left := at.Sub(m.now())
		if left <= 0 {
			return ctx.Err()
		}

		select {
		case <-time.After(min(left, clockPollInterval)):
		case <-wake:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Engine extends [engine.Engine] with the methods that only the daemon calls.
type Engine interface {
	engine.Engine
	// Run does the engine's background work until ctx is done.
	Run(ctx context.Context) error
	LocalNetworks() []apinetwork.Inspect
	SetRegistries(insecure, mirrors []string) error
}

// Edge is the host's reverse proxy; see [process.Supervisor].
type Edge interface {
	agent.Edge
	agent.RequestTracker
	Run(ctx context.Context) error
	Apply(c *httproute.Config)
	Health() httproute.Health
	Counts(ctx context.Context) *usage.EdgeCounts
	PassPreviewConn(conn net.Conn, stack string, hasTLS bool) error
}

var _ Edge = (*process.Supervisor)(nil)

// LogStore keeps and searches the logs of the host's tasks.
type LogStore interface {
	tasklog.Store
	diskcleanup.Logs
}

// Kernel manages the host's network state.
type Kernel interface {
	agent.Network
	agent.CallWatcher
	// Connections is described at [agent.Host].
	Connections() (map[netip.Addr]uint64, error)
	// DroppedPackets returns what the lists of ports have dropped.
	DroppedPackets() ([]network.PortDrops, error)
	// WireGuardIdentity returns this host's public key and port for encrypted networks. RenewKey replaces the key.
	WireGuardIdentity() (network.WireGuardIdentity, error)
	RenewKey() error
	// CheckSwitch returns nil if a step of the switch to encryption is applied, and Unavailable while it is to come.
	CheckSwitch(step cluster.SwitchStep) error
	// Run repairs drift periodically until ctx is done.
	Run(ctx context.Context) error
	// Check repairs drift now and returns what it found.
	Check(ctx context.Context) ([]network.Finding, error)
	Close() error
}

// probeTCP reports whether addr accepts or refuses a connection. A filtered or absent host does neither.
func probeTCP(ctx context.Context, addr netip.AddrPort) bool {
	c, err := dialTCP(ctx, addr)
	if err != nil {
		return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, unix.ECONNRESET)
	}
	_ = c.Close()
	return true
}

func dialTCP(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	return (&net.Dialer{}).DialContext(ctx, "tcp", addr.String())
}

// acceptsTCP reports whether a connection to addr succeeds.
func acceptsTCP(ctx context.Context, addr netip.AddrPort) bool {
	c, err := dialTCP(ctx, addr)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

func (m *Machine) listen(addr string) (net.Listener, error) {
	if m.Listen == nil {
		return nil, nil // package link listens on TCP
	}

	l, err := m.Listen(addr)
	if err != nil {
		return nil, fmt.Errorf("opening the swarm's port %s: %w", addr, err)
	}

	return l, nil
}

// RunOn runs a daemon on a simulated machine until ctx is done. cfg needs only DataRoot. ready is called once with
// the Engine API, after any saved membership has been resumed.
func RunOn(ctx context.Context, m Machine, cfg config.Config, log *slog.Logger, ready func(http.Handler)) error {
	if err := durable.MkdirAll(filepath.Join(cfg.DataRoot, "swarm"), 0o700); err != nil {
		return err
	}

	id, err := loadOrCreateEngineID(cfg.DataRoot, nil)
	if err != nil {
		return err
	}

	if m.ShuttingDown == nil {
		m.ShuttingDown = func() bool { return false }
	}

	n := &localNode{
		cfg:     cfg,
		version: "simulated",
		log:     log,
		id:      id,
	}
	n.liveCfg.Store(&cfg)
	n.wireAPI(m)
	defer n.close()

	if err := n.initDiskBudget(); err != nil {
		return err
	}
	return n.run(ctx, ready)
}

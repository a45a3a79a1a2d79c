// Package agent runs the swarm's tasks on one node. It reconciles the node's containers and network with the
// assignments from a manager, and reports the status of each task back.
//
// The agent drives a task from the accepted state to a terminal one, and decides when its container is started,
// stopped and removed. It owns all containers labeled com.docker.swarm.task.id and adopts them after a daemon
// restart. It never schedules tasks, and never stops one because the managers are unreachable.
//
// # Terms
//
//   - A session is a connection to one manager. The manager streams frames over it; the agent sends heartbeats and
//     task statuses.
//   - A frame carries the node's assignments: tasks, networks, secrets and configs. The first frame of a session is
//     complete; later ones hold only changes.
//   - A file is the payload of a secret or config, or a service's registry credentials. It is pending if the manager
//     has announced it but not sent it yet.
//   - Facts are the properties that a node reports about itself, such as its addresses and whether its disk is full.
//   - A record is an object in the managers' store. A finished task's container is kept until the task's record is
//     deleted.
//   - The version is the position in the Raft log that a frame reflects. Versions are comparable only within an
//     epoch, which advances when the swarm's history is rewritten, as by a restore from backup. The watermark is the
//     newest epoch and version that the agent has seen.
//   - Swarm time is the leader's clock. All task timestamps use it.
//   - The routing mesh (Docker's ingress network) serves a published port on every node.
//   - An attachment connects a standalone container to an overlay network. It arrives as a task with nothing to run.
//
// # Reading order
//
// [Agent.Run] starts the background loops. session.go receives frames, and assign.go hands each task to a runner
// (runner.go). lifecycle.go has the runner's steps from the pull to the exit, and stop.go those
// after it. container.go translates a task into a container spec. Statuses go back through outbox.go, while applier.go
// programs the network. monitor.go decides when a started task is ready, and findings.go explains a failure. Each
// remaining file adds one feature.
package agent

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/volume"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/sockets"
)

// Engine is the subset of [engine.Engine] that the agent uses.
type Engine interface {
	engine.Execs
	Create(ctx context.Context, s engine.Spec) (id string, warnings []string, err error)
	Start(ctx context.Context, name string) error
	Stop(ctx context.Context, name string, o engine.StopOptions) error
	Kill(ctx context.Context, name, signal string) error
	MoveFiles(ctx context.Context, from, to string, o engine.MoveOptions) error
	HasOwnFiles(ctx context.Context, name string, readyAt time.Time) (bool, error)
	UpdateFolder(ctx context.Context, name string, u engine.FolderUpdate) (warnings []string, err error)
	Purge(ctx context.Context, name string, force bool) error
	Wait(ctx context.Context, name string, c container.WaitCondition) (<-chan engine.WaitResult, error)
	Measure(ctx context.Context, name string) (usage.Counters, error)
	Activity(ctx context.Context, name string) (engine.Activity, error)
	Contacts(ctx context.Context, name string) (engine.Contacts, error)
	WaitHealth(ctx context.Context, name string, known container.HealthStatus) (container.HealthStatus, error)
	ProbeHealth(ctx context.Context, name string, countsPass bool) (*container.HealthcheckResult, error)
	Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error
	Inspect(ctx context.Context, name string) (*container.InspectResponse, error)
	List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
	Events(ctx context.Context) <-chan engine.Event
	Pull(ctx context.Context, ref string, o engine.PullOptions, report func(jsonstream.Message)) error
	InspectImage(ctx context.Context, ref string, platform *ocispec.Platform) (*image.InspectResponse, error)
	InspectVolume(ctx context.Context, name string) (*volume.Volume, error)
	NameVolume(ctx context.Context, anonymous, name string, labels map[string]string) error
}

// Network programs the node's kernel with a desired state. Applying the same state again repairs any drift.
type Network interface {
	Apply(ctx context.Context, d network.Desired) error
}

// Session is a connection to a manager.
type Session struct {
	RoundTripper http.RoundTripper
	// Done is closed when the connection is lost. It may be nil.
	Done <-chan struct{}
	// Close closes the connection. It may be nil.
	Close func()
}

// Config holds the settings and dependencies of an [Agent].
type Config struct {
	NodeID string
	// Addr is the node's advertised address, reported as Node.Status.Addr.
	Addr       string
	Engine     Engine
	Network    Network
	Host       Host
	Membership Membership
	// Volumes may be nil: tasks then take whatever the node has under a volume's name.
	Volumes Volumes
	// Peers may be nil: a tag then means the registry's image or the node's own.
	Peers Peers
	// Helpers may be nil: the node then has no credential helpers.
	Helpers *registryauth.Helpers
	// KeptImages may be nil: the node then keeps none of the swarm's images. FetchBlobs gets them from other nodes.
	KeptImages engine.KeptImages
	FetchBlobs engine.FetchFunc
	// OnUsage receives each round of measurements, and must return when ctx is done. It may be nil.
	OnUsage func(ctx context.Context, r usage.Round)
	// StateDir is the directory in which the agent persists its watermark.
	StateDir string
	// Parallel limits how many containers are created, started or removed concurrently. Zero means twice the number
	// of CPUs, but at least 4.
	Parallel int
	Log      *slog.Logger
	// Boot, if set, describes this start of the machine.
	Boot func() cluster.NodeBoot
	// Uplink, if set, describes how the node's tunnels leave it.
	Uplink func() cluster.Uplink
	// DiskFilled, if set, delivers when [Host.DiskFull] has become positive, which the node then reports at once.
	DiskFilled <-chan struct{}
	// UnsupportedLimits is for the same field of [cluster.Node].
	UnsupportedLimits []string
	// Edge may be nil: no request then wakes a stack through this node.
	Edge Edge
	// Memory, if set, returns how many bytes new tasks could use without swapping, and how many the node has.
	Memory func() (free, total int64)
	// CountOutsideData, if set, estimates the bytes that the container of process pid has exchanged with the outside.
	CountOutsideData func(pid int) (sent, received int64, err error)
	// ListProcesses, if set, returns the process pid and its descendants, oldest first.
	ListProcesses func(pid int, signal string) []Process
	// ListConnections, if set, returns the open TCP connections in the container of process pid.
	ListConnections func(pid int) ([]sockets.Connection, error)
	// ResetConnection, if set, ends one of them.
	ResetConnection func(pid int, c sockets.Connection) error
	// DialTask, if set, opens a TCP connection to a local container. Without it, every task passes for its routes.
	DialTask func(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
	// DiskFault, if set, returns why programs cannot write to the node's disk, or "".
	DiskFault func() usage.DiskFault
	// WentDown reports whether the machine is shutting down, or has been started since the given time. It may be nil.
	WentDown func(since time.Time) bool
}

// Agent runs a node's tasks.
type Agent struct {
	cfg    Config
	log    *slog.Logger
	runCtx context.Context // Run's context; runners and pulls use it to outlive a session

	limiter *priorityLimiter // bounds concurrent container creations, starts and removals

	stoppingTasks atomic.Int32 // how many runners are in shutDown

	clock   swarmClock
	outbox  outbox
	applier networkApplier
	files   fileStore
	meter   usageMeter
	use     useTracker
	keeper  *imageKeeper

	clockSkewed        atomic.Bool               // the local clock is too far from the manager's
	leaderTrustedUntil atomic.Pointer[time.Time] // until then, the leader is relied on to detect dead nodes
	failureLimit       atomic.Int64              // consecutive failed heartbeats after which another manager is tried

	mu          sync.Mutex // guards the fields below
	watermark   watermark
	synced      bool             // a frame has been applied since Run was called
	ingress     *network.Ingress // the routing mesh
	portLists   []network.PortList
	overlays    []*network.Overlay
	edge        *httproute.Config
	runners     map[string]*runner            // by task ID
	attachments map[string]cluster.Attachment // by task ID
	pulls       map[string]*imagePull         // in progress, by image and credentials
	runnerGroup sync.WaitGroup                // counts the runners' goroutines
}

// New returns an agent. Call [Agent.Run] to start it.
func New(cfg Config) *Agent {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}

	if cfg.Parallel <= 0 {
		// A start spends about half its time waiting for the shim and runc, so two per CPU keep the machine busy.
		cfg.Parallel = max(4, 2*runtime.GOMAXPROCS(0))
	}

	return &Agent{
		cfg:     cfg,
		log:     cfg.Log.With("node", cfg.NodeID),
		limiter: newPriorityLimiter(cfg.Parallel),
		outbox:  newOutbox(),
		applier: newNetworkApplier(cfg.Network),
		meter:   usageMeter{forAutoscale: make(chan []protocol.TaskUsage)},
		use:     useTracker{news: make(chan struct{}, 1)},
		keeper:  newImageKeeper(cfg),
		runners: map[string]*runner{},
		pulls:   map[string]*imagePull{},
	}
}

// Run connects to the managers and runs the assigned tasks until ctx is done. Containers keep running after it
// returns; the next agent on the same engine adopts them.
func (a *Agent) Run(ctx context.Context) error {
	mark, err := loadWatermark(a.cfg.StateDir)
	if err != nil {
		// Without the watermark the agent may trust a stale manager, which is still better than not running.
		a.log.Warn("cannot load the last seen swarm version", "error", err)
	}

	g, ctx := errgroup.WithContext(ctx)
	a.watermark = mark // no lock needed: no other goroutine runs yet
	a.runCtx = ctx

	g.Go(func() error { return a.applier.run(ctx, a.log) })
	g.Go(func() error { return a.applier.calls.run(ctx) })
	g.Go(func() error { return a.runSessions(ctx) })
	g.Go(func() error { return a.persistWatermark(ctx) })
	g.Go(func() error { return a.watchFirewall(ctx) })
	g.Go(func() error { return a.watchPeers(ctx) })
	g.Go(func() error { return a.measureTasks(ctx) })
	g.Go(func() error { return a.keeper.run(ctx) })
	g.Go(func() error { return a.watchContainers(ctx) })

	err = g.Wait()
	a.runnerGroup.Wait()

	a.mu.Lock()
	defer a.mu.Unlock()
	clear(a.runners) // those of ended tasks are left
	return err
}

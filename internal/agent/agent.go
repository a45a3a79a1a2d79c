// Package agent is a node's side of the swarm: it brings the node's containers and network to what a manager says and
// reports what became of them.
//
// It decides the states of a task from accepted to its end, when a container is started, stopped and removed, and
// which containers of an earlier life are still wanted. It owns the containers that carry the label
// com.docker.swarm.task.id. It never plans and never stops anything because a manager is away.
package agent

import (
	"context"
	"log/slog"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/network"
)

// Engine is what the agent needs of the container engine; see [engine.Engine] for what the methods promise.
type Engine interface {
	Create(ctx context.Context, s engine.Spec) (id string, warnings []string, err error)
	Start(ctx context.Context, name string) error
	Stop(ctx context.Context, name string, o engine.StopOptions) error
	Purge(ctx context.Context, name string, force bool) error
	Wait(ctx context.Context, name string, c container.WaitCondition) (<-chan engine.WaitResult, error)
	Stats(ctx context.Context, name string) (*container.StatsResponse, error)
	WaitHealth(ctx context.Context, name string, known container.HealthStatus) (container.HealthStatus, error)
	Inspect(ctx context.Context, name string) (*container.InspectResponse, error)
	List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error)
	Pull(ctx context.Context, ref string, o engine.PullOptions, report func(jsonstream.Message)) error
	InspectImage(ctx context.Context, ref string, platform *ocispec.Platform) (*image.InspectResponse, error)
}

// Network brings the node's kernel to a desired state. Applying the same state again repairs what others broke.
type Network interface {
	Apply(ctx context.Context, d network.Desired) error
}

// Session is a connection to a manager.
type Session struct {
	RoundTripper http.RoundTripper
	// Done is closed when the connection is lost. It may be nil.
	Done <-chan struct{}
	// Close ends the connection. It may be nil.
	Close func()
}

// Config is what an [Agent] needs.
type Config struct {
	NodeID string
	// Addr is the node's address as others see it: Node.Status.Addr.
	Addr       string
	Engine     Engine
	Network    Network
	Host       Host
	Membership Membership
	// StateDir keeps the highest epoch and version seen.
	StateDir string
	// Parallel bounds the containers that are created or started at the same time; 0 is twice the number of CPUs, at
	// least 4.
	Parallel int
	Log      *slog.Logger
}

// Agent runs a node's tasks.
type Agent struct {
	cfg    Config
	log    *slog.Logger
	runCtx context.Context // Run's context; runners and pulls use it to outlive a session

	limiter *priorityLimiter   // bounds concurrent container creations, starts and removals
	pulls   singleflight.Group // merges concurrent pulls of one image
	clock   swarmClock
	outbox  outbox
	applier networkApplier
	files   fileStore
	meter   usageMeter

	clockSkewed        atomic.Bool               // the local clock is too far from the manager's
	leaderTrustedUntil atomic.Pointer[time.Time] // until then, the leader is relied on to detect dead nodes
	failureLimit       atomic.Int64              // consecutive failed heartbeats after which another manager is tried

	mu          sync.Mutex // guards the fields below
	watermark   watermark
	synced      bool // a frame has been applied since Run was called
	ingress     *network.Ingress
	overlays    []*network.Overlay
	runners     map[string]*runner            // by task ID
	attachments map[string]cluster.Attachment // by task ID
	runnerGroup sync.WaitGroup                // counts the runners' goroutines
}

// New returns an agent that begins with [Agent.Run].
func New(cfg Config) *Agent {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}

	if cfg.Parallel <= 0 {
		// A start waits about half its time for its shim and runc; more than two a CPU only take turns.
		cfg.Parallel = max(4, 2*runtime.GOMAXPROCS(0))
	}

	return &Agent{
		cfg:     cfg,
		log:     cfg.Log.With("node", cfg.NodeID),
		limiter: newPriorityLimiter(cfg.Parallel),
		outbox:  newOutbox(),
		applier: newNetworkApplier(cfg.Network),
		runners: map[string]*runner{},
	}
}

// Run connects to managers and runs what they assign until ctx ends. Containers then go on; another agent on the same
// data takes them over.
func (a *Agent) Run(ctx context.Context) error {
	mark, err := loadWatermark(a.cfg.StateDir)
	if err != nil {
		// Without it the agent believes the first manager it meets, which is better than no agent.
		a.log.Warn("what the agent had seen of the swarm is lost", "error", err)
	}

	g, ctx := errgroup.WithContext(ctx)
	a.watermark = mark // no lock needed: no other goroutine runs yet
	a.runCtx = ctx

	g.Go(func() error { return a.applier.run(ctx, a.log) })
	g.Go(func() error { return a.runSessions(ctx) })
	g.Go(func() error { return a.persistWatermark(ctx) })
	g.Go(func() error { return a.watchFirewall(ctx) })
	g.Go(func() error { return a.watchPeers(ctx) })

	err = g.Wait()
	a.runnerGroup.Wait()
	return err
}

// persistWatermark writes what was seen once a second while it changes.
func (a *Agent) persistWatermark(ctx context.Context) error {
	var saved watermark
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	for done := false; !done; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			done = true
		}

		a.mu.Lock()
		current := a.watermark
		a.mu.Unlock()
		if current == saved {
			continue
		}

		if err := saveWatermark(a.cfg.StateDir, current, current.Epoch != saved.Epoch); err != nil {
			a.log.Warn("cannot keep what the agent has seen", "error", err)
			continue
		}

		saved = current
	}

	return nil
}

// swarmClock is swarm time as the manager's frames tell it, so that a node whose own clock is wrong starts and reports at
// the right time.
type swarmClock struct {
	mu         sync.Mutex
	swarmTime  time.Time // swarm time
	receivedAt time.Time // our time, with a monotonic reading
}

// maxFrameDelay is how far the estimate may be ahead of a frame that was under way for a while.
const maxFrameDelay = time.Second

func (c *swarmClock) observe(at time.Time) {
	if at.IsZero() {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if d := at.Sub(c.nowLocked()); c.swarmTime.IsZero() || d > 0 || d < -maxFrameDelay {
		c.swarmTime, c.receivedAt = at, time.Now()
	}
}

func (c *swarmClock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nowLocked()
}

func (c *swarmClock) nowLocked() time.Time {
	if c.swarmTime.IsZero() {
		return time.Now().UTC().Round(0)
	}
	return c.swarmTime.Add(time.Since(c.receivedAt)).UTC()
}

// Package dispatch is the manager's side of the agent protocol. It sends each node its assignments, receives the
// nodes' reports and tracks their heartbeats.
//
// It runs on every manager and serves from the local replica. It decides what a node may see and report, and ensures
// that a task's status never goes backward. It owns sessions and liveness data, neither of which goes through Raft.
// It never plans, and never declares a node down.
package dispatch

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/link/protocol"
)

// Config configures a [Server].
type Config struct {
	Store *store.Store
	// NodeID is this manager's node ID.
	NodeID string
	// Leader returns a transport to the leader, or self if this manager is the leader. It fails if no leader is
	// known.
	Leader func() (rt http.RoundTripper, self bool, err error)
	// WaitCurrent waits until the store has every write that any manager acknowledged before the call. It also succeeds
	// if there is no leader to ask and this manager has been up to date before. It may be nil on a sole manager.
	WaitCurrent func(ctx context.Context) error
	// ReadBarrier is like WaitCurrent, but fails unless a quorum confirms the leader. It may be nil on a sole manager.
	ReadBarrier func(ctx context.Context) error
	// NodeIsAhead, if set, is called before a node is admitted that has seen a later version of this epoch. It may
	// begin a new epoch.
	NodeIsAhead func(ctx context.Context, epoch, version uint64)
	// DataPathPort is the UDP port of the tunnels.
	DataPathPort uint16
	// Managers returns the managers that agents may currently connect to.
	Managers func() []swarm.Peer
	// Notify, if set, wakes the planners for a change to a node that the store does not record: the node is back
	// after two silent heartbeat periods, its session began or ended, or its kernel has applied a newer version. It
	// must not block.
	Notify func(nodeID string)
	// IsCrowded, if set, reports whether more nodes connect to this manager than it has time for.
	IsCrowded func() bool
	// FetchSecret fetches a secret's value for one task from the secret's driver. svc is the task's service, or nil if
	// that was removed. The error is shown to the user. If FetchSecret is nil, secrets with a driver fail.
	FetchSecret func(ctx context.Context, s *cluster.Secret, svc *cluster.Service, t *cluster.Task) ([]byte, error)
	Log         *slog.Logger
}

// Server serves the agents that connect to this manager. Its methods are safe for concurrent use.
type Server struct {
	cfg      Config
	log      *slog.Logger
	liveness livenessTracker
	reports  reportQueue
	usage    usageTracker
	opening  sessionQueue
	issuer   atomic.Pointer[issuerStatus]

	mu          sync.Mutex          // guards view, viewChanged and sessions
	view        *view               // nil before Run
	viewChanged chan struct{}       // closed and replaced when view changes
	sessions    map[string]*session // by node

	refreshView chan struct{} // capacity 1; requests a new view
	changesSent atomic.Int64  // frames with changes since the last view
	// encodeSlots is a semaphore that lets one complete frame per CPU be encoded at a time. After a restart every
	// node needs one, and encoding takes several times the frame's size in memory.
	encodeSlots chan struct{}
}

// New returns a server. It accepts sessions once [Server.Run] is running.
func New(cfg Config) *Server {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}

	if cfg.Notify == nil {
		cfg.Notify = func(string) {}
	}

	if cfg.IsCrowded == nil {
		cfg.IsCrowded = func() bool { return false }
	}

	if cfg.WaitCurrent == nil {
		cfg.WaitCurrent = func(context.Context) error { return nil }
	}

	if cfg.ReadBarrier == nil {
		cfg.ReadBarrier = func(context.Context) error { return nil }
	}

	if cfg.FetchSecret == nil {
		cfg.FetchSecret = func(context.Context, *cluster.Secret, *cluster.Service, *cluster.Task) ([]byte, error) {
			return nil, errors.New("secret drivers are not available")
		}
	}

	if cfg.Managers == nil {
		cfg.Managers = func() []swarm.Peer { return nil }
	}

	return &Server{
		cfg:         cfg,
		log:         cfg.Log,
		liveness:    newLivenessTracker(),
		reports:     newReportQueue(),
		opening:     newSessionQueue(),
		viewChanged: make(chan struct{}),
		refreshView: make(chan struct{}, 1),
		encodeSlots: make(chan struct{}, runtime.GOMAXPROCS(0)),
		sessions:    map[string]*session{},
	}
}

// Handler serves the routes under /dispatch/v1/. Requests must carry their peer, see [link.PeerFrom].
func (s *Server) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+protocol.PathSession, s.serveSession)
	mux.HandleFunc("POST "+protocol.PathStatus, s.serveStatus)
	mux.HandleFunc("POST "+protocol.PathHeartbeat, s.serveHeartbeat)
	mux.HandleFunc("POST "+protocol.PathLiveness, s.serveLiveness)
	mux.HandleFunc("POST "+protocol.PathUsage, s.serveUsage)
	mux.HandleFunc("POST "+protocol.PathGoodbye, s.serveFarewell(farewellLeft))
	mux.HandleFunc("POST "+protocol.PathStopped, s.serveFarewell(farewellStopped))
	mux.HandleFunc("POST "+protocol.PathLease, s.serveLease)
	mux.HandleFunc("POST "+protocol.PathSweep, s.serveSweep)
	mux.HandleFunc("POST "+protocol.PathSweepPreview, s.serveSweep)
	return mux
}

// Run keeps the nodes' assignments up to date, commits their reports and forwards liveness data to the leader. When
// ctx is done, it closes all sessions and returns.
func (s *Server) Run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return s.runViews(ctx) })
	g.Go(func() error { return s.runReports(ctx) })
	g.Go(func() error { return s.runLivenessReports(ctx) })
	g.Go(func() error { return s.runHearingChecks(ctx) })
	err := g.Wait()
	s.cancelSessions(errStopping)
	return err
}

// heartbeatPeriod returns the swarm's heartbeat period.
func heartbeatPeriod(snap *store.Snapshot) time.Duration {
	if sw := snap.Swarm(); sw != nil && sw.Spec.Dispatcher.HeartbeatPeriod > 0 {
		return sw.Spec.Dispatcher.HeartbeatPeriod
	}
	return protocol.DefaultHeartbeatPeriod
}

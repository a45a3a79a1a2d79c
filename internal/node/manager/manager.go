// Package manager runs the parts of a daemon that exist only while its node is a manager: the swarm port, Raft, the
// replica of the records, the dispatcher and, on the leader, the planners.
//
// It decides who may join the swarm, who votes, and how a request reaches the leader. It writes the Raft log. It
// never changes its own node's role, certificate or state.json: package node does, and opens a new [Manager] for a new
// role or address.
//
// The API follows a manager's life:
//
//   - Offline, [Restore], [Recover] and [ReadRecords] work on the Raft log.
//   - [Open] and [Manager.Run] start a manager. A new one then calls [Manager.Bootstrap] or [Manager.JoinRaft].
//   - [Manager.ServeWrite] and [Manager.ChangeNetwork] reach the leader, [Manager.Call] another manager, and
//     [Manager.Reach] any node.
//   - [Manager.HandOver] prepares for a shutdown, [Manager.Resign] for leaving the swarm.
package manager

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/api/child"
	"shoal.dev/shoal/internal/api/console/team"
	"shoal.dev/shoal/internal/api/push"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/consensus"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/canaryscore"
	"shoal.dev/shoal/internal/control/dispatch"
	"shoal.dev/shoal/internal/control/logincheck"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/secretdriver"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/edge/cloud"
	"shoal.dev/shoal/internal/edge/floating"
	"shoal.dev/shoal/internal/edge/site"
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/link"
	"shoal.dev/shoal/internal/link/pki"
	"shoal.dev/shoal/internal/link/protocol"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/monitor/history"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/node/follow"
	"shoal.dev/shoal/internal/node/swarmbackup"
)

// Config describes a manager and the daemon around it. A change of its addresses or keys needs a new [Manager].
type Config struct {
	// Dir is the node's swarm directory. The Raft log and snapshots are in its subdirectory "raft".
	Dir     string
	SwarmID string
	NodeID  string
	// Identity holds the node's current certificate. The caller renews it.
	Identity *pki.Holder

	ListenAddr    string     // host:port
	AdvertiseAddr string     // host:port
	DataPathAddr  netip.Addr // zero means the advertise address
	DataPathPort  uint16

	// RaftKey encrypts the log and the snapshots.
	RaftKey []byte
	// HasLog is true if this manager has had log entries before. An empty log then counts as damaged.
	HasLog bool
	// Managers lists the managers to contact until this one is in the Raft group.
	Managers []swarm.Peer

	// SingleNodeCause, if set, is why this host can have no other nodes. The manager then admits none.
	SingleNodeCause error
	// HasTunnels is false on a simulated machine, whose tunnels cannot be tested.
	HasTunnels bool

	// Planners run while this manager is the leader.
	Planners []reconcile.Planner
	// Control executes the requests of other nodes. The caller activates it with [Manager.Backend].
	Control *control.Control
	// API serves the Engine API requests that followers forward. It must not forward them again.
	API http.Handler
	// NodeHandler serves the requests that other managers send back over the links that this one opens.
	NodeHandler http.Handler
	// Gate serves the Engine API to the person in a request's context, whatever their role.
	Gate http.Handler
	// Console serves a team's browsers; see [team.Config]. ListenForTeam replaces TCP for them, and may be nil.
	Console       http.Handler
	ListenForTeam func(addr string) (net.Listener, error)
	// ClientPath is the program that deploys stacks from Git. RunChild replaces it, and may be nil.
	ClientPath string
	RunChild   func(context.Context, child.Call) error
	// History keeps the resource usage of services and nodes. If nil, none is kept.
	History *history.Store
	// Cloud leads to Route 53, and knows the problems of the outer load balancer. It may be nil.
	Cloud *cloud.Connector
	// DescribeImage returns what this node has stored of an image.
	DescribeImage func(ctx context.Context, ref string) (*engine.StoredImage, error)
	// PullImage pulls an image onto this node; see [control.PullImageFunc].
	PullImage func(context.Context, protocol.Image) (control.PullResult, error)
	// DockerPorts returns the listeners of Docker on this host. If it is nil, no node is asked for its own.
	DockerPorts func() []sockets.Listener
	// Blobs, FetchBlobs and CheckRoomForPush serve the registry; see [push.Config]. Without Blobs there is none.
	Blobs            engine.Blobs
	FetchBlobs       engine.FetchFunc
	CheckRoomForPush func() error
	// Places takes the backups of the swarm's records and images.
	Places swarmbackup.Places
	// OnEvent receives a Docker event for each change of the swarm's records.
	OnEvent func(engine.Event)
	Log     *slog.Logger

	// Listener and Dial replace TCP, and Clock replaces time.Now for log entries. Each may be nil.
	Listener net.Listener
	Dial     link.Dialer
	Clock    func() time.Time
	// Routed returns the prefixes covered by the host's addresses and routes. It may be nil.
	Routed func() ([]netip.Prefix, error)
	// GatewayRoutes and CheckNetworkName are as in [control.Manager].
	GatewayRoutes    func() ([]netip.Prefix, error)
	CheckNetworkName func(name string) error
	// ListVolumes is as in [control.Manager].
	ListVolumes func(ctx context.Context, nodeID string) ([]volume.Volume, error)
	// Engines reaches the container engine of any node.
	Engines stack.Engines
	// Floating holds the swarm's floating addresses. It may be nil.
	Floating floating.Host
	// InspectDisk returns the state of the node's disk. It may be nil.
	InspectDisk func() doctor.Disk
	// RaftReserve is described at [consensus.Config.Reserve].
	RaftReserve int64
	// Probe observes the Raft log. It may be nil.
	Probe consensus.Probe
}

// raftConfig returns the settings needed to use the log offline.
func (c *Config) raftConfig() consensus.Config {
	return consensus.Config{
		Dir:    filepath.Join(c.Dir, "raft"),
		NodeID: c.NodeID,
		Addr:   c.AdvertiseAddr,
		Key:    c.RaftKey,
		Log:    c.Log,
	}
}

// Manager holds a replica of the swarm's records, its Raft member and the control plane. It is safe for concurrent use.
type Manager struct {
	cfg      Config
	log      *slog.Logger
	store    *store.Store
	raft     *consensus.Consensus
	server   *link.Server
	dispatch *dispatch.Server
	backend  *control.Manager
	peers    *linkPool
	dns      *site.Publisher
	team     *team.Server
	registry *push.Server // may be nil
	follower *follow.Follower
	floating *floating.Keeper
	usage    usageBoard
	expired  expiredWorkers
	logins   logincheck.Checker

	followLogs *follow.Logs

	runner   atomic.Pointer[reconcile.Runner]  // nil unless this manager leads
	canaries atomic.Pointer[canaryscore.Board] // nil unless this manager leads
	synced   atomic.Bool                       // a read barrier has succeeded since Open
	rewound  atomic.Bool                       // acceptRewind has begun an epoch since Open
	migrator *migrator
	outage   atomic.Pointer[cluster.AlertInfo] // see [Manager.reportOutage]

	events     atomic.Pointer[store.Watcher] // nil until watchForEvents is called
	eventsOnce sync.Once

	successor  atomic.Pointer[successor] // set at most once
	superseded chan struct{}             // closed after successor is set
}

// Open opens the swarm port and the Raft log. The caller must call [Manager.Run], which serves and finally closes them.
// If the log is unusable, the error wraps [consensus.ErrDamaged].
func Open(cfg Config) (*Manager, error) {
	if cfg.History == nil {
		cfg.History = history.New("", 0, cfg.Log)
	}

	m := &Manager{
		cfg:        cfg,
		log:        cfg.Log,
		store:      store.New(),
		superseded: make(chan struct{}),
	}
	m.peers = newLinkPool(link.DialConfig{
		Identity: cfg.Identity,
		Handler:  cfg.NodeHandler,
		Dial:     cfg.Dial,
		Log:      cfg.Log,
	})
	m.store.SetClock(cfg.Clock)
	m.dns = &site.Publisher{Store: m.store, Log: cfg.Log, Route53: cfg.Cloud.Route53()}
	m.registry = m.newRegistry()
	m.follower = m.newFollower()
	m.team = m.newTeamServer()
	m.floating = &floating.Keeper{Host: cfg.Floating, Role: m.floatingRole, Log: cfg.Log}

	m.migrator = &migrator{manager: m, turn: semaphore.NewWeighted(1)}
	m.backend = &control.Manager{
		Migrations:       m.migrator,
		NodeID:           cfg.NodeID,
		Store:            m.store,
		UsageReports:     m.UsageReports,
		RecentRequests:   m.RecentRequests,
		UnrecordedAlert:  m.outage.Load,
		ReadBarrier:      m.readBarrier,
		CheckDemote:      m.checkDemotion,
		Applied:          func(nodeID string) uint64 { return m.dispatch.Applied(nodeID) },
		WaitDemoted:      m.waitDemoted,
		HostPrefixes:     cfg.Routed,
		GatewayRoutes:    cfg.GatewayRoutes,
		CheckNetworkName: cfg.CheckNetworkName,
		ListVolumes:      cfg.ListVolumes,
		DNS:              m.dns,
		DescribeImage:    m.describeImage,
		PullImage:        m.pullImage,
		DockerPorts:      m.listDockerPorts,
		CheckFloating:    m.checkFloatingAddress,
		Leader: func() string {
			id, _, _ := m.raft.Leader()
			return id
		},
	}

	m.dispatch = dispatch.New(dispatch.Config{
		Store:        m.store,
		NodeID:       cfg.NodeID,
		Leader:       m.leaderRoute,
		DataPathPort: cfg.DataPathPort,
		Managers:     m.Managers,
		Notify:       m.replanForNode,
		IsCrowded:    func() bool { return m.server.IsCrowded() },
		WaitCurrent:  m.sessionBarrier,
		ReadBarrier:  m.readBarrier,
		NodeIsAhead:  m.acceptRewind,
		FetchSecret:  secretdriver.New(secretdriver.DefaultSocketDir, secretdriver.DefaultSpecDirs()).FetchSecret,
		Log:          cfg.Log,
	})

	var err error
	m.server, err = m.openPort(link.ServerConfig{
		Listener:      cfg.Listener,
		ListenAddr:    cfg.ListenAddr,
		Dial:          cfg.Dial,
		AdvertiseAddr: cfg.AdvertiseAddr,
		Identity:      cfg.Identity,
		Root:          m.rootCert,
		IsStarting:    func() bool { return !m.synced.Load() && m.raft.IsLeader() },
		Handler:       m.routes(),
		Join:          m.joinRoutes(),
		Admit:         m.admitPeer,
		AdmitBoot:     m.admitBoot,
		AdmitRaft:     m.admitManager,
		Epoch:         m.epoch,
		OnSuperseded:  m.onSuperseded,
		Log:           cfg.Log,
	})
	if err != nil {
		return nil, fmt.Errorf("opening the swarm's port %s: %w", cfg.ListenAddr, err)
	}

	raftCfg := cfg.raftConfig()
	raftCfg.Layer = m.server.RaftLayer()
	raftCfg.Store = m.store
	raftCfg.ExpectLog = cfg.HasLog
	raftCfg.Reserve = cfg.RaftReserve
	raftCfg.Probe = cfg.Probe
	m.raft, err = consensus.Open(raftCfg)
	if err != nil {
		// Running the server with a canceled context closes its port.
		closed, cancel := context.WithCancel(context.Background())
		cancel()
		return nil, errors.Join(fmt.Errorf("opening the swarm's log: %w", err), m.server.Run(closed))
	}

	return m, nil
}

// rootCert returns the swarm's root certificate, or nil while the replica is empty.
func (m *Manager) rootCert() []byte {
	if ca, ok := store.Get[*cluster.Authority](m.store.Snapshot(), cluster.SingletonID); ok {
		return ca.Cert
	}

	return nil
}

// Run runs the manager until ctx is done or one of its parts fails. It must be called exactly once.
func (m *Manager) Run(ctx context.Context) error {
	changes, _ := m.store.Watch() // before a leader can send any

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return m.server.Run(ctx) })
	group.Go(func() error { return m.raft.Run(ctx) })
	group.Go(func() error { return m.dispatch.Run(ctx) })
	group.Go(func() error { return m.team.Run(ctx) })
	group.Go(func() error { return m.watchLeadership(ctx) })
	group.Go(func() error { return m.enforceAccess(ctx) })
	group.Go(func() error { return m.watchLevel(ctx) })
	group.Go(func() error { return m.watchMajority(ctx) })
	group.Go(func() error { return m.syncRetention(ctx) })
	group.Go(func() error { return m.syncAddress(ctx) })
	group.Go(func() error { return m.keepFloatingAddresses(ctx) })
	group.Go(func() error { return m.collectUsage(ctx) })
	group.Go(func() error { return m.publishEvents(ctx, m.cfg.OnEvent) })
	group.Go(func() error {
		m.followLogs.Run(ctx)
		return nil
	})
	group.Go(func() error {
		m.persistRevocations(ctx, changes)
		return nil
	})
	group.Go(func() error {
		<-ctx.Done()
		m.peers.close()
		return nil
	})

	return group.Wait()
}

// NodeID returns this manager's node ID.
func (m *Manager) NodeID() string { return m.cfg.NodeID }

// Store returns this manager's replica of the records. It may lag behind the leader's.
func (m *Manager) Store() *store.Store { return m.store }

// Backend returns the argument for [control.Control.Activate].
func (m *Manager) Backend() *control.Manager { return m.backend }

// HasLog reports whether the Raft log has ever had an entry.
func (m *Manager) HasLog() bool { return m.raft.Stats().LastIndex > 0 }

// HasLeader reports whether this manager knows of a leader.
func (m *Manager) HasLeader() bool {
	_, _, ok := m.raft.Leader()
	return ok
}

// Managers returns the members of the Raft group, including non-voters.
func (m *Manager) Managers() []swarm.Peer {
	servers, err := m.raft.Servers()
	if err != nil {
		return nil
	}

	var out []swarm.Peer
	for _, s := range servers {
		out = append(out, swarm.Peer{NodeID: s.ID, Addr: s.Addr})
	}

	return out
}

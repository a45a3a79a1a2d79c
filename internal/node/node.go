// Package node wires a daemon together, and may import every other internal package.
//
// It manages this host's swarm membership: it creates, joins and leaves swarms, and runs the parts that the node's
// role needs. It owns the API's sockets and DataRoot/swarm. It makes no decisions about containers, services or
// networks.
//
// # Terms
//
//   - The swarm port is the TCP port on which managers listen for other nodes, 2377 by default.
//   - A link is a mutually authenticated connection to that port. Either end can send HTTP requests over it.
//   - Records are the objects in the swarm's store. Each manager has a replica of them.
//   - Planners run on the leader and compute the writes that move the records towards the desired state.
//   - An epoch begins with each restore or --force-new-cluster, and when the only manager returns from a snapshot.
//     Managers left in an older one are superseded.
//   - A node is suspended while it is locked or its files in DataRoot/swarm are damaged.
package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/api/dryrun"
	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/migrate"
	"shoal.dev/shoal/internal/control/planners"
	"shoal.dev/shoal/internal/control/reconcile"
	"shoal.dev/shoal/internal/control/stack"
	"shoal.dev/shoal/internal/edge/cloud"
	"shoal.dev/shoal/internal/edge/floating"
	"shoal.dev/shoal/internal/edge/process"
	"shoal.dev/shoal/internal/engine/containerd"
	"shoal.dev/shoal/internal/engine/containerd/liblog"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/lib/diskbudget"
	"shoal.dev/shoal/internal/lib/durable"
	"shoal.dev/shoal/internal/lib/fstab"
	"shoal.dev/shoal/internal/lib/heap"
	"shoal.dev/shoal/internal/lib/registryauth"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/monitor/hoststats"
	"shoal.dev/shoal/internal/monitor/tasklog"
	"shoal.dev/shoal/internal/network/attach"
	"shoal.dev/shoal/internal/network/firewall"
	"shoal.dev/shoal/internal/network/netns"
	"shoal.dev/shoal/internal/network/overlay"
	"shoal.dev/shoal/internal/network/sockets"
	"shoal.dev/shoal/internal/node/config"
	"shoal.dev/shoal/internal/node/diskcleanup"
	"shoal.dev/shoal/internal/node/reserve"
)

// localNode is the running daemon.
type localNode struct {
	boot bootState

	cfg      config.Config                 // as of startup
	liveCfg  atomic.Pointer[config.Config] // as of the last reload
	versions componentVersions
	version  string
	log      *slog.Logger
	id       string // the engine's ID, for `info`
	runtime  string // the engine's default, if that is not cfg.Runtime

	runcFallbacks func() containerd.Fallbacks // nil without the real engine

	machine Machine
	engine  Engine // machine.Engine
	kernel  Kernel // machine.Kernel
	control *control.Control
	api     http.Handler // the Engine API without forwarding
	dryRuns *dryrun.Runs
	console http.Handler
	gate    http.Handler // the Engine API for people with any role
	// helpers runs the credential helpers of the configuration.
	helpers registryauth.Helpers
	// planners run while this node is the leader.
	planners []reconcile.Planner
	// firewall watches other programs' packet filters. It is nil on a simulated machine.
	firewall *firewall.Watcher
	// reserve keeps the node working on a full disk. It is nil on a simulated machine.
	reserve *reserve.Reserve
	// cloud is nil unless one is configured.
	cloud *cloud.Connector
	// overlay is the network of a real machine, and nil on a simulated one.
	overlay *overlay.Kernel
	// damaged lists the records that were unusable at startup. It does not change once the API is served.
	damaged []durable.Damage

	// budget divides the disk, at its size at startup. A member's disk monitor serves roomRequests.
	budget       diskbudget.Budget
	roomRequests chan diskcleanup.Request

	// spawn runs a function in the background until the daemon stops. If it returns an error, the daemon exits.
	spawn func(func(context.Context) error)
	// stopping is closed when the daemon begins to stop.
	stopping chan struct{}

	// trialMu is held while the doctor runs its container.
	trialMu yieldingMutex

	mu        yieldingMutex          // held while the membership changes
	member    atomic.Pointer[member] // nil outside a swarm and while suspended
	suspended atomic.Pointer[state]  // set while the node is locked or its swarm files are damaged

	unansweredJoin joinAttempt // guarded by mu
}

// Run runs a daemon until ctx is done. cfg must have been validated. Containers keep running after it returns.
func Run(ctx context.Context, cfg config.Config, version string, log *slog.Logger, reload Reloader) (err error) {
	notifySocket, watchdogTimeout := takeNotifySocket(), takeWatchdogTimeout()
	if err := setProxyEnv(&cfg); err != nil {
		return err
	}

	if err := checkDataDisk(fstab.Path, cfg.DataRoot); err != nil {
		return err
	}

	dirs := map[string]os.FileMode{
		cfg.DataRoot:                         0o700,
		cfg.ExecRoot:                         0o711,
		filepath.Join(cfg.DataRoot, "swarm"): 0o700,
	}
	for dir, mode := range dirs {
		if err := durable.MkdirAll(dir, mode); err != nil {
			return err
		}
	}

	go heap.Manage(ctx)

	liblog.Redirect(log)
	n := &localNode{
		cfg:     cfg,
		version: version,
		log:     log,
	}
	n.liveCfg.Store(&cfg)
	if err := migrate.Files(cfg.DataRoot); err != nil {
		return fmt.Errorf("migrating the files of an earlier release: %w", err)
	}

	n.reserve = reserve.Open(cfg.DataRoot, log)
	n.firewall = n.newFirewallWatcher()
	n.cloud = n.newCloudConnector()
	n.versions = detectVersions(ctx, cfg.Runtime)
	for _, w := range append(cfg.SecurityWarnings(), cfg.Warnings()...) {
		log.Warn(w)
	}

	listeners, err := n.listenAPI()
	if err != nil {
		return err
	}

	serveMetrics, err := n.listenMetrics()
	if err != nil {
		return err
	}

	removePidfile, err := writePidfile(cfg.Pidfile)
	if err != nil {
		return fmt.Errorf("writing the pidfile: %w", err)
	}
	defer removePidfile()

	// This runs once all that follows has been stopped.
	hasStarted := false
	defer func(ctx context.Context) {
		if !hasStarted && n.isDiskError(err) {
			err = n.waitForDisk(ctx, listeners, notifySocket, err)
		}
	}(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	unlockRoots, err := lockRoots(&cfg)
	if err != nil {
		return err
	}
	defer unlockRoots()

	tools, err := n.listenForTools()
	if err != nil {
		return err
	}
	defer n.releaseDockerSocket()

	n.id, err = loadOrCreateEngineID(cfg.DataRoot, n.recordDamage)
	if err != nil {
		return err
	}

	if err := n.openMachineWithReserve(ctx); err != nil {
		return err
	}
	defer n.close()

	return n.run(ctx, func(api http.Handler) {
		hasStarted = true
		n.spawn(n.reserve.Run)
		n.spawn(n.firewall.Run)
		n.spawn(serveMetrics)
		n.spawn(func(ctx context.Context) error { return n.runReloads(ctx, reload) })
		api = httpapi.WithGRPC(n.machine.Builder, httpapi.LimitBodyTime(api))
		for _, l := range listeners {
			n.spawn(func(ctx context.Context) error { return serveAPI(ctx, l, api, log) })
		}
		if tools != nil {
			forTools := httpapi.ForTools(n.machine.Tools, api)
			n.spawn(func(ctx context.Context) error { return serveAPI(ctx, tools, forTools, log) })
		}
		if n.cloud != nil {
			n.spawn(n.cloud.Run)
		}

		log.Info("shoald is ready", "version", version, "hosts", cfg.Hosts)
		if err := notifyReady(notifySocket); err != nil {
			log.Warn("cannot notify systemd that the daemon is ready", "error", err)
		}
		n.startWatchdog(notifySocket, watchdogTimeout)
	})
}

// run runs all parts until ctx is done. It calls ready once with the API, after resuming any saved membership.
func (n *localNode) run(ctx context.Context, ready func(http.Handler)) error {
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { close(n.stopping) })
	n.spawn = func(f func(context.Context) error) { group.Go(func() error { return f(ctx) }) }
	n.spawn(n.outlastMember(n.engine.Run))
	n.spawn(n.outlastMember(n.kernel.Run))
	if e := n.machine.Edge; e != nil {
		n.spawn(e.Run)
	}

	if err := n.resumeMembership(ctx); err != nil {
		return fmt.Errorf("resuming the swarm membership: %w", err)
	}

	if a := n.machine.Attach; a != nil {
		a.SetSwarm(attachClient{n})
		n.spawn(a.Run)
	}

	ready(identifyCaller(n.wholeAPI()))
	err := group.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}

	return err
}

// outlastMember wraps run so that it is canceled only once the membership has stopped. The agent starts tasks while a
// leader hands over, and they would fail without the engine or the network.
func (n *localNode) outlastMember(run func(context.Context) error) func(context.Context) error {
	return func(daemonCtx context.Context) error {
		ctx, cancel := context.WithCancel(context.WithoutCancel(daemonCtx))
		defer cancel()

		stop := context.AfterFunc(daemonCtx, func() {
			if m := n.member.Load(); m != nil {
				<-m.done
			}

			cancel()
		})
		defer stop()

		return run(ctx)
	}
}

// wholeAPI returns the Engine API for the person in a request's context. Who is no admin must pass the gate first.
func (n *localNode) wholeAPI() http.Handler {
	return n.routeToConsole(n.auditShells(n.admitBuilds(n.admitFolderUses(n.routeToNodes(n.localAPI())))))
}

// localAPI returns the Engine API without routing to other nodes' containers.
func (n *localNode) localAPI() http.Handler {
	return n.auditKeyReads(n.dryRuns.Wrap(n.forwardWrites(n.api)))
}

// openMachine opens the real host's network and container engine, and wires the API to them.
func (n *localNode) openMachine(ctx context.Context) error {
	engineCfg, err := engineConfig(&n.cfg, n.log)
	if err != nil {
		return err
	}

	engineCfg.ChooseRuntime()
	n.runtime = engineCfg.DefaultRuntime

	if err := n.initDiskBudget(); err != nil {
		return err
	}
	engineCfg.KeptLogs = logLimits(&n.cfg, n.budget)
	engineCfg.BuildCache.Limits.MaxUsed = n.budget.BuildCache

	edge := process.NewSupervisor(n.cfg.EdgePath, edgeSocket(&n.cfg), n.log)
	places := networkPlaces(&n.cfg)
	kernel, err := overlay.Open(ctx, overlay.Config{
		StateDir:      places.StateDir,
		NetnsDir:      places.NetnsDir,
		HostID:        n.id,
		Log:           n.log,
		Pools:         n.cfg.AddressPools,
		Encrypter:     n.cfg.Encrypter,
		EncryptedPort: uint16(n.cfg.EncryptedPort),
		Subnet:        n.cfg.BridgeSubnet(),
		IPv6:          n.cfg.IPv6,
		Subnet6:       n.cfg.BridgeSubnet6(),
		Resolvers:     n.cfg.DNS,
		ServePreview:  n.newPreviewServer(edge.PassPreviewConn),
		OnDamage:      n.recordDamage,
	})
	if err != nil {
		return fmt.Errorf("opening the network: %w", err)
	}

	n.overlay = kernel
	sandboxes := attach.New(kernel, n.log)
	engineCfg.Sandboxes, engineCfg.CountConnections = sandboxes, netns.CountConnections
	engineCfg.OnDamage = n.recordDamage
	eng, err := containerd.Open(ctx, engineCfg)
	if err != nil {
		return fmt.Errorf("opening the engine: %w", err)
	}

	edge.KeepLogIn(eng.LogStore())
	n.reserve.Pause = eng.FreezeAll

	n.runcFallbacks = eng.Fallbacks
	n.wireAPI(Machine{
		Engine:         engineWithReserve{eng, n.reserve},
		Builder:        eng.Builder(),
		Logs:           eng.LogStore(),
		Volumes:        eng,
		Kept:           eng.KeptImages(),
		Blobs:          eng.Blobs(),
		Storage:        eng,
		Sharing:        eng.Sharing(),
		Kernel:         kernelWithReserve{kernel, n.reserve},
		Attach:         sandboxes,
		Listens:        sockets.Listens,
		ListSockets:    sockets.ListTCP,
		Accepts:        acceptsTCP,
		DialTask:       dialTCP,
		DockerPorts:    sockets.HeldByDocker,
		SetDockerPaths: eng.SetDockerPaths,
		Tools:          eng,
		PingNetwork:    kernel.Ping,
		NetworkErr:     kernel.OverlayErr,
		Routed:         kernel.HostPrefixes,
		GatewayRoutes:  kernel.GatewayRoutes,
		Addrs:          kernel.Addrs,
		UplinkMTU:      kernel.UplinkMTU,
		ReachedNodes:   kernel.ReachedNodes,
		Reachable:      probeTCP,

		UnsupportedLimits: ocispec.ListUnsupportedLimits(),
		SingleNodeCause:   kernel.CheckRewrites(),

		ReadOutbound:     sockets.ReadOutbound,
		CountOutsideData: sockets.CountOutsideData,
		ListProcesses:    listProcesses,
		ListConnections:  sockets.ListConnections,
		ResetConnection:  sockets.ResetConnection,
		TunnelTo:         kernel.TunnelTo,
		Maintenance:      newMaintenanceCheck(),
		Floating:         floating.Kernel{},
		Measure:          func() usage.Counters { return hoststats.Measure("/", n.cfg.DataRoot) },
		Memory:           func() (free, total int64) { return hoststats.MeasureMemory("/") },
		Edge:             edge,
	})

	return nil
}

// wireAPI builds the control plane's front end and the Engine API on top of m.
func (n *localNode) wireAPI(m Machine) {
	eng := m.Engine
	n.machine = m
	n.stopping = make(chan struct{})
	n.engine = eng
	n.kernel = m.Kernel
	n.control = control.New(eng)
	n.control.Helpers = &n.helpers
	n.setHelpers(&n.cfg)
	n.planners = planners.All()

	n.console = n.newConsole()
	n.gate = n.newGate()
	backups := newBackupBackend(n)
	n.dryRuns = dryrun.New(dryrun.Config{
		Version:    n.version,
		Control:    n.control,
		Host:       eng.LocalNetworks,
		Node:       n,
		Disasters:  n,
		ProbePlace: backups.probePlace,
		Backups:    backups,
		Log:        n.log,
	})
	n.api = httpapi.New(httpapi.Config{
		Version:     n.version,
		Containers:  n.guardTasks(eng),
		Images:      eng,
		Volumes:     eng,
		Folders:     eng,
		Disk:        eng,
		DiskReport:  n,
		Events:      eng,
		Usage:       eng,
		Builder:     m.Builder,
		Host:        hostBackend{n},
		Swarm:       n,
		Maintenance: n,
		Power:       cmp.Or[httpapi.Power](n.machine.Power, n),
		Metrics:     n,
		Scheduler:   n,
		Alerts:      alertBackend{n.control, n},
		Jobs:        n.control,
		OneOff:      oneOffBackend{n.control, n},
		Control:     n.control,
		Networks:    networkBackend{n},
		Edge:        edgeBackend{n.control, n},
		Backups:     backups,
		Disasters:   n,
		Homes:       homesBackend{n.control, n},
		Upgrades:    n.control,
		DNS:         n.control,
		Follows:     followBackend{stack.New(n.control), n},
		FollowLogs:  followBackend{stack.New(n.control), n},
		SwarmImages: n.control,
		Logins:      n.control,
		Policies:    n.control,
		Stacks:      stack.New(n.control).WithBackups(backups).WithObserver(n.observed),
		Team:        teamBackend{n.control, n},
		Keeper:      n,
		Doctor:      n,
		TaskLogs:    &tasklog.Reader{Tasks: n.control, NodeTransport: n.reachNode},
		LogSearch:   &tasklog.Searcher{Nodes: n.control.Nodes, NodeTransport: n.reachNode},
		DryRuns:     n.dryRuns,
		Log:         n.log,
		Stopping:    n.stopping,
	})
}

func (n *localNode) close() {
	if err := n.kernel.Close(); err != nil {
		n.log.Warn("closing the network", "error", err)
	}
}

// encryption returns this node's key and port for encrypted networks, or the reason it has none.
func (n *localNode) encryption() cluster.Encryption {
	s, err := n.kernel.WireGuardIdentity()
	e := cluster.Encryption{Key: s.Key, Port: s.Port}
	if err != nil {
		e.Failure = err.Error()
	}

	return e
}

// validEngineID matches Shoal's engine IDs and Docker's.
var validEngineID = regexp.MustCompile(`^[a-zA-Z0-9:_.-]{1,128}$`)

// loadOrCreateEngineID returns the engine ID. It generates one on the first start, and if the file is damaged.
func loadOrCreateEngineID(root string, onDamage durable.DamageFunc) (string, error) {
	path := filepath.Join(root, "engine-id")
	data, err := os.ReadFile(path)
	saved := strings.TrimSpace(string(data))
	switch {
	case err == nil && validEngineID.MatchString(saved):
		return saved, nil
	case err == nil:
		onDamage.Report(fmt.Errorf("%s is damaged: it holds no ID", path),
			"the engine and its predefined networks have new IDs", "")
	case !errors.Is(err, os.ErrNotExist):
		return "", err
	}

	id := cluster.NewID()
	return id, durable.WriteFile(path, []byte(id+"\n"))
}

// certsDirs returns the directories of registry certificates. Docker's is included so that existing ones keep
// working.
func certsDirs() []string { return []string{"/etc/docker/certs.d", "/etc/shoal/certs.d"} }

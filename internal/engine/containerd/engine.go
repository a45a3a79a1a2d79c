// Package containerd runs containers with an in-process containerd and shim processes that outlive the daemon.
//
// It manages containers' lifecycle and files, and recovers their state after a daemon restart. It owns one containerd
// namespace, the directories Config.Root and Config.State, and the cgroups below Config.CgroupParent. It never
// decides which containers should run, and touches the network only through Config.Sandboxes. Images, OCI specs, shims
// and logs are handled by the subpackages images, ocispec, shims, logs and logstore.
//
// # Container state
//
// A container's only persistent record is containerd's. Docker's settings and the last known state are stored in an
// extension of it, so both are created and deleted in one transaction. [Open] loads all records into an in-memory
// [ledger.Ledger], which serves reads from then on, holds each container's lock and publishes events.
//
// The record is written before the main process starts and after it exits; in between, the shim is the source of
// truth. The shim writes the log and exit.json to the container's directory, so neither is lost while the daemon is
// down.
//
// In this package, "task" is containerd's term for the processes of one run of a container, not a swarm task. A
// "sandbox" is a container's network namespace; see [engine.Sandbox].
package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/containerd/inprocess"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/logstore"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/containerd/shims"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
	"shoal.dev/shoal/internal/lib/durable"
)

// Config configures an [Engine].
type Config struct {
	Root  string // persistent data: images, containers, logs
	State string // sockets and other data that need not survive a reboot; at most maxStatePathLen characters
	// DataRoot holds Root and the daemon's other data. Empty means Root.
	DataRoot string

	// Namespace is the containerd namespace. It appears in no user-visible path. Engines that share a containerd root
	// would need one each.
	Namespace string
	ShimPath  string // absolute path of containerd-shim-shoal-v1
	// ContainersPerShim is the most containers that share a shim, and die if it does. It is at least 1.
	ContainersPerShim int
	// InitPath is the absolute path of shoal-init. It is checked when a container with --init starts.
	InitPath string
	// BuildKit is the path of shoal-buildkit. Without that file, only builds fail.
	BuildKit string
	Init     bool   // default for --init
	Runtime  string // name or path of runc
	// Socket is the path of this host's API socket, if any. Containers that bind Docker's socket get ToolsSocket.
	Socket, ToolsSocket string
	// TakesDockerPaths is the first value of [Engine.SetDockerPaths].
	TakesDockerPaths bool

	// Runtimes maps the names of additional OCI runtimes to their executable and leading arguments.
	Runtimes       map[string][]string
	DefaultRuntime string // one of those, crun or runc; empty means runc
	crunProblem    error  // why ChooseRuntime could not make crun the default

	// Defaults, if set, supplies default values for ShmSize, Ulimits, DNS, DNSSearch, DNSOptions, CgroupnsMode and
	// SecurityOpt. Its other fields are ignored.
	Defaults *container.HostConfig
	// CgroupParent is the parent of containers' cgroups. With SystemdCgroup it must be a slice.
	CgroupParent  string
	SystemdCgroup bool
	Sandboxes     engine.Sandboxes
	// CountConnections, if set, returns how many TCP connections were made to and from a network namespace.
	CountConnections func(netns string) (accepted, opened uint64, err error)
	// HostGateways, if set, are the addresses that "host-gateway" stands for in --add-host.
	HostGateways []netip.Addr

	// InsecureRegistries lists HOST[:PORT] names and CIDR networks that need no verified TLS. Loopback addresses are
	// always included.
	InsecureRegistries []string
	Mirrors            []string // URLs tried before docker.io
	// CertsDirs lists directories laid out like Docker's certs.d: a HOST[:PORT] subdirectory for each registry with
	// its own CAs or client certificate.
	CertsDirs []string

	BuildCache engine.BuildCachePolicy
	BuildCap   engine.BuildCap

	// CDISpecDirs lists the directories of Container Device Interface specs. Nil means /etc/cdi and /var/run/cdi.
	CDISpecDirs []string

	// LogDriver and LogOpts are containers' default log configuration. An empty driver means json-file.
	LogDriver string
	LogOpts   map[string]string
	// KeptLogs bounds the logs of swarm tasks that outlive rotation and removal.
	KeptLogs logstore.Limits

	Log *slog.Logger
	// OnDamage, if set, receives the records of containers and volumes that Open cannot use.
	OnDamage durable.DamageFunc
}

// maxStatePathLen keeps the longest socket path, STATE/s/<64 hex>, under the kernel's 108 bytes.
const maxStatePathLen = 40

// maxContainersPerShim bounds the damage of a shim's death. More would save little.
const maxContainersPerShim = 10

// Validate returns an error that names an invalid field of c.
func (c *Config) Validate() error {
	for name, path := range map[string]string{"Root": c.Root, "State": c.State, "ShimPath": c.ShimPath} {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("engine: %s %q is not an absolute path", name, path)
		}
	}

	if len(c.State) > maxStatePathLen {
		return fmt.Errorf("engine: State %q is longer than %d characters; "+
			"sockets below it would have paths too long for the kernel",
			c.State, maxStatePathLen)
	}
	if st, err := os.Stat(c.ShimPath); err != nil || st.Mode()&0o111 == 0 {
		return fmt.Errorf("engine: the shim %s is not an executable file", c.ShimPath)
	}
	if c.Namespace == "" || c.Runtime == "" || c.Log == nil {
		return errors.New("engine: Namespace, Runtime and Log are required")
	}
	if c.SystemdCgroup != strings.HasSuffix(c.CgroupParent, ".slice") {
		return fmt.Errorf("engine: CgroupParent %q: the systemd cgroup driver needs a slice, cgroupfs a path",
			c.CgroupParent)
	}
	if c.ContainersPerShim < 1 || c.ContainersPerShim > maxContainersPerShim {
		return fmt.Errorf("containers-per-shim: %d: give a number from 1 to %d",
			c.ContainersPerShim, maxContainersPerShim)
	}
	if err := c.checkRuntimes(); err != nil {
		return err
	}
	if _, err := logs.ParseOptions(c.logConfig()); err != nil {
		return fmt.Errorf("failed to set log opts: %w", err)
	}

	return c.registryConfig().Validate()
}

func (c *Config) logConfig() container.LogConfig {
	return container.LogConfig{Type: c.LogDriver, Config: c.LogOpts}
}

func (c *Config) registryConfig() images.RegistryConfig {
	return images.RegistryConfig{InsecureRegistries: c.InsecureRegistries, Mirrors: c.Mirrors, CertsDirs: c.CertsDirs}
}

func (c *Config) shimConfig() shims.Config {
	return shims.Config{
		Program:   c.ShimPath,
		State:     c.State,
		Namespace: c.Namespace,
		Events:    inprocess.EventSocket(c.State),
		Capacity:  c.ContainersPerShim,
		Log:       c.Log,
	}
}

func (c *Config) containerDir(id string) string {
	return filepath.Join(c.Root, "containers", id)
}

// imageAPI is the part of [images.Service] that an Engine exposes as its own methods.
type imageAPI interface {
	engine.Images
	SetRegistries(insecure, mirrors []string) error
}

// Engine implements engine.Engine.
type Engine struct {
	fstabPath string // empty for the host's own

	imageAPI
	ledger.Watcher

	cfg      Config
	host     *ocispec.Host
	hostname string

	takesDockerPaths atomic.Bool
	exposeMu         sync.Mutex
	exposesLayers    bool // ExposeLayers has done its work

	server     *inprocess.Server
	client     *client.Client
	containers containers.Store
	tasks      *shims.Manager
	snapshots  snapshots.Snapshotter

	ledger  *ledger.Ledger
	images  *images.Service
	volumes *volume.Store
	builder *builder.Builder
	shipper *logs.Shipper
	kept    *logstore.Store

	crunPath    string                 // as shims run it
	crunError   atomic.Pointer[string] // the latest for a container that runc could create
	filters     crun.Filters
	sources     sourceProbes
	execs       ledger.Execs
	attachments attachRegistry
	probes      healthProbes
	freezeMu    sync.Mutex
	gcDue       chan struct{} // capacity 1; signaled when a removal leaves garbage

	// runCtx is the context of work that outlives the call that started it. It is canceled when Run returns.
	runCtx    context.Context
	cancelRun context.CancelFunc
}

var _ engine.Engine = (*Engine)(nil)

// Open starts containerd and recovers the state of existing containers. The engine serves requests at once, but the
// caller must call [Engine.Run], which handles container exits and eventually stops containerd.
func Open(ctx context.Context, cfg Config) (*Engine, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	if err := cfg.setAsideDamage(); err != nil {
		return nil, err
	}

	dirs := []string{filepath.Join(cfg.Root, "containers"), cfg.State, cfg.attachDir(), cfg.probesDir()}
	for _, dir := range dirs {
		if err := durable.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	if err := cfg.writeWrappers(); err != nil {
		return nil, err
	}

	crunPath, err := cfg.linkCrun()
	if err != nil {
		return nil, err
	}

	// Remove the exec FIFOs of the previous daemon, which have lost their reader.
	if err := os.RemoveAll(cfg.execsDir()); err != nil {
		return nil, err
	}

	// containerd runs until Stop, even if ctx is canceled.
	srv, cl, err := inprocess.Start(context.WithoutCancel(ctx), cfg.Root, cfg.State, images.Snapshotter)
	if err != nil {
		return nil, err
	}

	tasks, err := shims.Open(ctx, cfg.shimConfig())
	if err != nil {
		srv.Stop()
		return nil, err
	}

	e := &Engine{
		cfg:        cfg,
		server:     srv,
		client:     cl,
		containers: cl.ContainerService(),
		tasks:      tasks,
		snapshots:  cl.SnapshotService(images.Snapshotter),
		ledger:     ledger.New(),
		crunPath:   crunPath,
		host:       ocispec.ProbeHost(cfg.Runtime),
		gcDue:      make(chan struct{}, 1),
	}
	e.Watcher = e.ledger
	e.SetDockerPaths(cfg.TakesDockerPaths)
	e.hostname, _ = os.Hostname()
	e.runCtx, e.cancelRun = context.WithCancel(context.WithoutCancel(ctx))
	e.shipper = logs.NewShipper(e.ledger, cfg.Log)
	e.kept = logstore.New(filepath.Join(cfg.Root, "logs"), cfg.KeptLogs, e.ledger.All, cfg.Log)

	if err := e.host.RefreshAppArmor(); err != nil {
		cfg.Log.Warn("cannot update the default AppArmor profile; the loaded one stays", "error", err)
	}

	if err := e.restore(ctx); err != nil {
		e.cancelRun()
		tasks.Close()
		srv.Stop()
		return nil, err
	}

	return e, nil
}

// restore opens the engine's stores and takes over the containers of the previous daemon.
func (e *Engine) restore(ctx context.Context) (err error) {
	e.images, err = images.New(images.Config{
		Client:     e.client,
		Transact:   e.server.Transact,
		Namespace:  e.cfg.Namespace,
		Ledger:     e.ledger,
		Registries: e.cfg.registryConfig(),
		Log:        e.cfg.Log,
	})
	if err != nil {
		return err
	}
	e.imageAPI = e.images

	if err := e.openVolumes(); err != nil {
		return err
	}
	if err := e.loadContainers(e.withNamespace(ctx)); err != nil {
		return err
	}

	e.builder = builder.New(ctx, e.builderConfig(filepath.Join(e.cfg.Root, "build")))
	e.remountAPISockets(e.withNamespace(ctx))
	return e.resumeHealth()
}

// Run monitors containers until ctx is done, then stops containerd. Containers keep running. Call it only once.
func (e *Engine) Run(ctx context.Context) error {
	defer e.server.Stop()
	defer e.tasks.Close()
	defer e.builder.Close()
	defer e.probes.Wait(probeShutdownTimeout)
	defer e.cancelRun()

	ctx = e.withNamespace(ctx)
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { e.killOrphanedProbes(gctx); return nil })
	g.Go(func() error { return e.watchExits(gctx, g) })
	g.Go(func() error { e.runGC(gctx); return nil })
	g.Go(func() error { e.kept.Run(gctx); return nil })

	for _, c := range e.ledger.All() {
		e.shipper.Start(e.runCtx, c)
	}

	e.resumeContainers(gctx, g)
	err := g.Wait()
	if ctx.Err() != nil {
		return nil
	}

	return err
}

// withNamespace returns ctx with the engine's containerd namespace.
func (e *Engine) withNamespace(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, e.cfg.Namespace)
}

// LogStore returns the store that keeps and searches the logs of swarm tasks.
func (e *Engine) LogStore() *logstore.Store { return e.kept }

// Usage implements engine.Engine.
func (e *Engine) Usage(ctx context.Context) (engine.Usage, error) {
	u := e.ledger.Usage()
	count, err := e.images.Count(ctx)
	u.Images = count
	return u, err
}

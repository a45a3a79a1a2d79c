// Package containerd runs containers on containerd, in this process, and our shim, one small process a container.
//
// It decides how Docker's container settings become an OCI bundle, where a container's files are, and what became of
// containers while it was away. It owns a containerd namespace, everything under its two folders, and the cgroups
// under its parent. It never decides which containers should run, and never touches the network but by Sandboxes.
//
// # What is true of a container
//
// The one durable record of a container is containerd's own: Docker's settings and the last known state are an
// extension of it, so that a container and its record appear and disappear in one transaction. Opening reads them
// all into a ledger in memory, which answers everything afterwards. What the record cannot know because the daemon
// was away is in the container's folder, written by its shim: exit.json and the log. A record is written before the
// first process of a container runs and after it ended; in between, that it runs is known from its shim.
package containerd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/cmd/containerd/server"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sync/errgroup"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/containerd/inprocess"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
)

// Config says where an engine lives.
type Config struct {
	Root  string // durable data: images, containers, logs
	State string // what need not survive a reboot, sockets among it: at most maxState characters
	// Namespace is containerd's, and part of no path that a user sees; several engines on one containerd root would
	// have one each.
	Namespace string
	ShimPath  string // absolute path of containerd-shim-shoal-v1
	// InitPath is the absolute path of shoal-init, which containers with an init process get as theirs. It is looked
	// for when one starts. Init is what a container gets that does not say.
	InitPath string
	Init     bool
	Runtime  string // name or path of runc
	// Socket is where this host's API is served, which containers get that bind Docker's; "" for nowhere.
	Socket string
	// Runtimes are further OCI runtimes, each a program with its first arguments, by the names that containers call them
	// by. DefaultRuntime is that of containers that name none; "" is runc.
	Runtimes       map[string][]string
	DefaultRuntime string
	// Defaults is what containers get that do not say, if it is set: ShmSize, Ulimits, DNS, DNSSearch, DNSOptions,
	// CgroupnsMode and SecurityOpt. Of the others nothing is read.
	Defaults *container.HostConfig
	// CgroupParent is the cgroup under which containers get theirs; with SystemdCgroup a slice.
	CgroupParent  string
	SystemdCgroup bool
	Sandboxes     engine.Sandboxes // nil: only the networks host and none
	// InsecureRegistries are hosts with port, or networks in CIDR form, that are spoken to without verified TLS.
	// Loopback addresses always are.
	InsecureRegistries []string
	Mirrors            []string // URLs that are asked before docker.io
	// CertsDirs are folders with a folder HOST[:PORT] for each registry that has authorities or a client certificate of
	// its own, in Docker's form.
	CertsDirs []string
	// CDISpecDirs are the folders with vendors' descriptions of devices, see the Container Device Interface; nil is
	// /etc/cdi and /var/run/cdi.
	CDISpecDirs []string
	// LogDriver and LogOpts are those of containers that name none; "" is json-file.
	LogDriver string
	LogOpts   map[string]string
	Log       *slog.Logger
}

// maxStatePathLen keeps the longest socket path, STATE/s/<64 hex>, under the kernel's 108 bytes.
const maxStatePathLen = 40

// Validate says what is wrong with c, naming the field.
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
		return errors.New("engine: Namespace, Runtime and Log are needed")
	}
	if c.SystemdCgroup != strings.HasSuffix(c.CgroupParent, ".slice") {
		return fmt.Errorf("engine: CgroupParent %q: a slice belongs to systemd's cgroup driver, a path to the other",
			c.CgroupParent)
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
	imageAPI

	cfg      Config
	host     *ocispec.Host
	hostname string

	server     *server.Server
	client     *client.Client
	containers containers.Store
	tasks      tasks.TasksClient
	snapshots  snapshots.Snapshotter

	ledger  *ledger.Ledger
	images  *images.Service
	volumes *volume.Store
	builder *builder.Builder
	shipper *logs.Shipper

	options     sync.Map // container ID to *containerOptions
	execs       ledger.Execs
	attachments attachRegistry
	probes      healthProbes
	gcDue       chan struct{} // capacity 1; signaled when a removal leaves garbage

	// runCtx is the context of work that outlives the call that started it. It is canceled when Run returns.
	runCtx    context.Context
	cancelRun context.CancelFunc
}

var _ engine.Engine = (*Engine)(nil)

// Open starts containerd and finds what there is: containers that still run, and how those ended that do not. The
// engine then answers, but learns of exits and lets go of containerd only in Run, which must follow.
func Open(ctx context.Context, cfg Config) (*Engine, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}

	dirs := []string{filepath.Join(cfg.Root, "containers"), cfg.State, filepath.Join(cfg.State, "a"), cfg.probesDir()}
	for _, dir := range dirs {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
	}

	if err := cfg.writeWrappers(); err != nil {
		return nil, err
	}

	// The streams of commands that another daemon began lead nowhere any more.
	if err := os.RemoveAll(filepath.Join(cfg.State, "e")); err != nil {
		return nil, err
	}

	// containerd's parts live until Stop, whatever becomes of the context of Open.
	srv, cl, err := inprocess.Start(context.WithoutCancel(ctx), cfg.Root, cfg.State, images.Snapshotter)
	if err != nil {
		return nil, err
	}

	e := &Engine{
		cfg:        cfg,
		server:     srv,
		client:     cl,
		containers: cl.ContainerService(),
		tasks:      cl.TaskService(),
		snapshots:  cl.SnapshotService(images.Snapshotter),
		ledger:     ledger.New(),
		host:       ocispec.ProbeHost(cfg.Runtime),
		gcDue:      make(chan struct{}, 1),
	}
	e.hostname, _ = os.Hostname()
	e.runCtx, e.cancelRun = context.WithCancel(context.WithoutCancel(ctx))
	e.shipper = logs.NewShipper(e.ledger, cfg.Log)

	if err := e.restore(ctx); err != nil {
		e.cancelRun()
		srv.Stop()
		return nil, err
	}

	return e, nil
}

// restore opens the engine's stores and takes over the containers of the previous daemon.
func (e *Engine) restore(ctx context.Context) (err error) {
	e.images, err = images.New(images.Config{
		Client:     e.client,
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

// Run follows containers until ctx ends, then stops containerd; containers go on. It is to be called once.
func (e *Engine) Run(ctx context.Context) error {
	defer e.server.Stop()
	defer e.closeBuilder()
	defer e.probes.Settle(probeShutdownTimeout)
	defer e.cancelRun()

	ctx = e.withNamespace(ctx)
	g, gctx := errgroup.WithContext(ctx)
	g.Go(func() error { e.killOrphanedProbes(gctx); return nil })
	g.Go(func() error { return e.watchExits(gctx, g) })
	g.Go(func() error { e.runGC(gctx); return nil })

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

// withNamespace puts a call into the engine's containerd namespace.
func (e *Engine) withNamespace(ctx context.Context) context.Context {
	return namespaces.WithNamespace(ctx, e.cfg.Namespace)
}

// Events implements engine.Feed.
func (e *Engine) Events(ctx context.Context) <-chan engine.Event { return e.ledger.Events(ctx) }

// Recall implements engine.Feed.
func (e *Engine) Recall(ctx context.Context, since time.Time) ([]engine.Event, <-chan engine.Event) {
	return e.ledger.Recall(ctx, since)
}

// Announce implements engine.Feed.
func (e *Engine) Announce(ev engine.Event) { e.ledger.Announce(ev) }

// Usage implements engine.Engine.
func (e *Engine) Usage(ctx context.Context) (engine.Usage, error) {
	u := e.ledger.Usage()
	count, err := e.images.Count(ctx)
	u.Images = count
	return u, err
}

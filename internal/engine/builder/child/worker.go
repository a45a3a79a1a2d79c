package child

import (
	"compress/gzip"
	"context"
	"maps"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/pkg/gc"
	"github.com/containerd/platforms"
	"github.com/moby/buildkit/cache/metadata"
	"github.com/moby/buildkit/cache/remotecache"
	inlinecache "github.com/moby/buildkit/cache/remotecache/inline"
	localcache "github.com/moby/buildkit/cache/remotecache/local"
	registrycache "github.com/moby/buildkit/cache/remotecache/registry"
	buildkit "github.com/moby/buildkit/client"
	"github.com/moby/buildkit/control"
	"github.com/moby/buildkit/executor/oci"
	"github.com/moby/buildkit/executor/resources"
	"github.com/moby/buildkit/executor/runcexecutor"
	"github.com/moby/buildkit/exporter"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/frontend"
	dockerfile "github.com/moby/buildkit/frontend/dockerfile/builder"
	"github.com/moby/buildkit/frontend/gateway"
	"github.com/moby/buildkit/frontend/gateway/forwarder"
	"github.com/moby/buildkit/identity"
	"github.com/moby/buildkit/session"
	snapshot "github.com/moby/buildkit/snapshot/containerd"
	"github.com/moby/buildkit/solver"
	"github.com/moby/buildkit/solver/bboltcachestorage"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/source/http"
	"github.com/moby/buildkit/util/db/boltutil"
	"github.com/moby/buildkit/util/entitlements"
	"github.com/moby/buildkit/util/leaseutil"
	"github.com/moby/buildkit/util/network"
	"github.com/moby/buildkit/version"
	"github.com/moby/buildkit/worker"
	"github.com/moby/buildkit/worker/base"
	"github.com/moby/buildkit/worker/label"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/semaphore"

	"shoal.dev/shoal/internal/engine/builder/wire"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/lib/durable"
)

// labelHostGateway is the worker label from which buildx resolves --add-host NAME:host-gateway.
const labelHostGateway = "org.mobyproject.buildkit.worker.moby.host-gateway-ip"

// stepOOMScore makes build steps the first to be killed when the host lacks memory. They would inherit the daemon's.
const stepOOMScore = 1000

// newController assembles BuildKit. Closing the controller and canceling ctx release its resources.
func (c *child) newController(ctx context.Context, sessions *session.Manager) (*control.Controller, error) {
	setBuildKitVersion()
	opt, err := c.workerOpt()
	if err != nil {
		return nil, err
	}

	baseWorker, err := base.NewWorker(ctx, opt)
	if err != nil {
		return nil, err
	}

	// Uploaded build contexts are read through the HTTP source.
	urls, err := http.NewSource(http.Opt{CacheAccessor: baseWorker.CacheMgr, Transport: contextTransport{c.daemon}})
	if err != nil {
		return nil, err
	}

	baseWorker.SourceManager.Register(urls)
	workers := &worker.Controller{}
	if err := workers.Add(&engineWorker{baseWorker, c.daemon}); err != nil {
		return nil, err
	}

	gatewayFrontend, err := gateway.NewGatewayFrontend(workers.Infos(), nil)
	if err != nil {
		return nil, err
	}

	store, err := bboltcachestorage.NewStore(filepath.Join(c.cfg.Root, "cache.db"))
	if err != nil {
		return nil, err
	}

	history, err := boltutil.SafeOpen(filepath.Join(c.cfg.Root, "history.db"), 0o600, nil)
	if err != nil {
		return nil, err
	}

	return control.NewController(control.Opt{
		SessionManager:   sessions,
		WorkerController: workers,
		Frontends: map[string]frontend.Frontend{
			"dockerfile.v0":     forwarder.NewGatewayForwarder(workers.Infos(), dockerfile.Build),
			wire.FencedFrontend: forwarder.NewGatewayForwarder(workers.Infos(), c.runFencedFrontend),
			"gateway.v0":        gatewayFrontend, // # syntax=…
		},
		CacheManager: solver.NewCacheManager(ctx, "local", store, worker.NewCacheResultStorage(workers)),
		CacheStore:   store,
		ResolveCacheExporterFuncs: map[string]remotecache.ResolveCacheExporterFunc{
			"inline":   inlinecache.ResolveCacheExporterFunc(),
			"local":    localcache.ResolveCacheExporterFunc(sessions),
			"registry": registrycache.ResolveCacheExporterFunc(sessions, opt.RegistryHosts),
		},
		ResolveCacheImporterFuncs: map[string]remotecache.ResolveCacheImporterFunc{
			"local":    localcache.ResolveCacheImporterFunc(sessions),
			"registry": registrycache.ResolveCacheImporterFunc(sessions, baseWorker.ContentStore(), opt.RegistryHosts),
		},
		Entitlements:   []string{string(entitlements.EntitlementNetworkHost)}, // as in dockerd
		HistoryDB:      history,
		LeaseManager:   baseWorker.LeaseManager(),
		ContentStore:   baseWorker.ContentStore(),
		GarbageCollect: baseWorker.GarbageCollect,
		GracefulStop:   ctx.Done(),
	})
}

// setBuildKitVersion sets the version that BuildKit reports to clients, which only its own binary has built in.
func setBuildKitVersion() {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return
	}

	for _, m := range info.Deps {
		if m.Path == "github.com/moby/buildkit" {
			version.Version = m.Version
		}
	}
}

// loadWorkerID returns the ID to which the cache's records refer, creating it if necessary. Unlike [base.ID], it syncs
// the file.
func loadWorkerID(root string) (string, error) {
	path := filepath.Join(root, "workerid")
	if data, err := os.ReadFile(path); err == nil && len(data) > 0 {
		return string(data), nil
	}

	id := identity.NewID()
	return id, durable.WriteFile(path, []byte(id))
}

// workerOpt configures a worker that uses the engine's images, content and snapshots.
func (c *child) workerOpt() (base.WorkerOpt, error) {
	store, err := client.New(c.cfg.Sockets.Path(wire.SocketContainerd))
	if err != nil {
		return base.WorkerOpt{}, err
	}

	root := c.cfg.Root
	id, err := loadWorkerID(root)
	if err != nil {
		return base.WorkerOpt{}, err
	}

	networks := map[pb.NetMode]network.Provider{
		pb.NetMode_UNSET: sandboxBorrower{c.daemon},
		pb.NetMode_HOST:  network.NewHostProvider(),
		pb.NetMode_NONE:  network.NewNoneProvider(),
	}

	executor, err := runcexecutor.New(runcexecutor.Opt{
		Root:                c.cfg.StepsDir,
		CommandCandidates:   []string{filepath.Join(confinedRuntimeDir, filepath.Base(c.cfg.Runtime))},
		DefaultCgroupParent: c.cfg.CgroupParent,
		ProcessMode:         oci.ProcessSandbox,
		ApparmorProfile:     c.cfg.AppArmor,
		DNS:                 (*oci.DNSConfig)(c.cfg.DNS),
		OOMScoreAdj:         new(stepOOMScore),
		ResourceMonitor:     &resources.Monitor{}, // the zero value measures nothing
	}, networks)
	if err != nil {
		return base.WorkerOpt{}, err
	}

	host, err := os.Hostname()
	if err != nil {
		return base.WorkerOpt{}, err
	}

	md, err := metadata.NewStore(filepath.Join(root, "metadata.db"))
	if err != nil {
		return base.WorkerOpt{}, err
	}

	lm := leaseutil.WithNamespace(store.LeasesService(), c.cfg.Namespace)
	content := snapshot.NewContentStore(store.ContentStore(), c.cfg.Namespace)
	snapshots := store.SnapshotService(c.cfg.Snapshotter)
	labels := map[string]string{
		label.Executor:    "oci",
		label.Snapshotter: c.cfg.Snapshotter,
		label.Hostname:    host,
		labelHostGateway:  strings.Join(c.cfg.HostGateways, ","),
	}
	differ := &namespacedDiffer{store.DiffService(), c.cfg.Namespace}

	return base.WorkerOpt{
		ID:               id,
		Root:             root,
		Labels:           labels,
		Platforms:        []ocispec.Platform{platforms.Normalize(platforms.DefaultSpec())},
		GCPolicy:         c.cfg.GCPolicy,
		NetworkProviders: networks,
		Executor:         executor,
		ParallelismSem:   semaphore.NewWeighted(c.cfg.MaxSteps),
		Snapshotter:      snapshot.NewSnapshotter(c.cfg.Snapshotter, snapshots, c.cfg.Namespace, nil),
		ContentStore:     content,
		Applier:          differ,
		Differ:           differ,
		ImageStore:       &imageStore{store.ImageService(), lm, c.cfg.Namespace, c.daemon.nameImage},
		RegistryHosts:    c.daemon.findRegistry,
		LeaseManager:     lm,
		GarbageCollect: func(ctx context.Context) (gc.Stats, error) {
			l, err := lm.Create(ctx, leases.WithRandomID())
			if err != nil {
				return nil, err
			}

			return nil, lm.Delete(ctx, l, leases.SynchronousDelete)
		},
		MetadataStore: md,
		MountPoolRoot: filepath.Join(root, "mounts"),
	}, nil
}

// engineWorker adds the "moby" exporter, which buildx requests to store an image in the engine.
type engineWorker struct {
	*base.Worker
	daemon daemonClient
}

// Exporter implements worker.Worker.
func (w *engineWorker) Exporter(name string, sm *session.Manager) (exporter.Exporter, error) {
	if name == "moby" {
		name = buildkit.ExporterImage
	}
	e, err := w.Worker.Exporter(name, sm)
	if err != nil || name != buildkit.ExporterImage {
		return e, err
	}
	return engineExporter{e}, nil
}

// engineExporter unpacks exported images so that they are ready to run, and keeps them even if they have no name.
type engineExporter struct{ exporter.Exporter }

// Resolve implements exporter.Exporter.
func (e engineExporter) Resolve(
	ctx context.Context,
	id int,
	attrs map[string]string,
) (exporter.ExporterInstance, error) {
	all := map[string]string{
		string(exptypes.OptKeyUnpack):            "true",
		string(exptypes.OptKeyDanglingEmptyOnly): "true",
		string(exptypes.OptKeyDanglingPrefix):    strings.TrimSuffix(ledger.DanglingPrefix, "@"), // BuildKit appends it
	}
	if attrs[string(exptypes.OptKeyLayerCompression)] == "" {
		// At its default level, gzip takes most of the time of a build that copies a large folder.
		all[string(exptypes.OptKeyCompressionLevel)] = strconv.Itoa(gzip.BestSpeed)
	}

	maps.Copy(all, attrs)
	return e.Exporter.Resolve(ctx, id, all)
}

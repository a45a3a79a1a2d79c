// Package inprocess runs containerd inside this process, with only the plugins that the engine needs.
package inprocess

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	_ "github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/cmd/containerd/server"
	srvconfig "github.com/containerd/containerd/v2/cmd/containerd/server/config"
	"github.com/containerd/containerd/v2/core/metadata"
	"github.com/containerd/containerd/v2/core/metadata/boltutil"
	"github.com/containerd/containerd/v2/plugins"
	_ "github.com/containerd/containerd/v2/plugins/content/local/plugin"
	_ "github.com/containerd/containerd/v2/plugins/diff/walking/plugin"
	_ "github.com/containerd/containerd/v2/plugins/events"
	_ "github.com/containerd/containerd/v2/plugins/gc"
	_ "github.com/containerd/containerd/v2/plugins/leases"
	_ "github.com/containerd/containerd/v2/plugins/metadata"
	_ "github.com/containerd/containerd/v2/plugins/mount"
	_ "github.com/containerd/containerd/v2/plugins/server/ttrpc"
	"github.com/containerd/containerd/v2/plugins/services"
	_ "github.com/containerd/containerd/v2/plugins/services/containers"
	_ "github.com/containerd/containerd/v2/plugins/services/content"
	_ "github.com/containerd/containerd/v2/plugins/services/diff"
	_ "github.com/containerd/containerd/v2/plugins/services/events"
	_ "github.com/containerd/containerd/v2/plugins/services/images"
	_ "github.com/containerd/containerd/v2/plugins/services/introspection"
	_ "github.com/containerd/containerd/v2/plugins/services/leases"
	_ "github.com/containerd/containerd/v2/plugins/services/mounts"
	_ "github.com/containerd/containerd/v2/plugins/services/namespaces"
	_ "github.com/containerd/containerd/v2/plugins/services/snapshots"
	_ "github.com/containerd/containerd/v2/plugins/services/version"
	_ "github.com/containerd/containerd/v2/plugins/services/warning"
	_ "github.com/containerd/containerd/v2/plugins/snapshots/overlay/plugin"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
	bolt "go.etcd.io/bbolt"
	"google.golang.org/grpc"
)

// handoff passes the client from our plugin to Start. It is global because containerd's plugin registry is, and only
// a plugin can get at containerd's services. A client over a socket would take 0.3 ms per call instead of 2 µs (500
// calls: 156–206 ms against 1 ms).
var handoff struct {
	once   sync.Once
	mu     sync.Mutex // held while a server starts, since the registry and configuration are process-wide
	client *client.Client
	store  []grpcService
	db     *metadata.DB
}

type grpcService interface{ Register(*grpc.Server) error }

// Server is a running containerd.
type Server struct {
	*server.Server
	store []grpcService
	db    *metadata.DB
}

// Transact makes the client's calls with fn's context one transaction, and so one synced write. They must be brief
// changes of records, from one goroutine.
func (s *Server) Transact(ctx context.Context, fn func(context.Context) error) error {
	return s.db.Update(func(tx *bolt.Tx) error { return fn(boltutil.WithTransaction(ctx, tx)) })
}

// RegisterStore adds the services for images and snapshots to a server, for another process.
func (s *Server) RegisterStore(to *grpc.Server) error {
	for _, service := range s.store {
		if err := service.Register(to); err != nil {
			return err
		}
	}
	return nil
}

// findStore returns the services for [Server.RegisterStore].
func findStore(ic *plugin.InitContext) (store []grpcService, err error) {
	for _, id := range []string{"content", "diff", "images", "leases", "snapshots"} {
		instance, err := ic.GetByID(plugins.GRPCPlugin, id)
		if err != nil {
			return nil, fmt.Errorf("plugin %s.%s: %w", plugins.GRPCPlugin, id, err)
		}

		store = append(store, instance.(grpcService))
	}
	return store, nil
}

const clientPlugin = "shoal-client"

// pageBytes is the page size of new databases, and the least that bbolt supports. containerd gives each blob, lease and
// snapshot a page of its own for a few hundred bytes, and reads them all in each collection.
const pageBytes = 1024

// SnapshotsDir returns the directory in which a containerd that was started with root keeps its unpacked layers.
func SnapshotsDir(root, snapshotter string) string {
	return filepath.Join(root, "containerd", "io.containerd.snapshotter.v1."+snapshotter, "snapshots")
}

// Start starts containerd and returns a client that calls it directly. Persistent data goes below root; sockets and
// runtime state go below state.
func Start(ctx context.Context, root, state, snapshotter string) (*Server, *client.Client, error) {
	handoff.once.Do(func() {
		bolt.DefaultOptions.PageSize = pageBytes // containerd has no setting for it
		registry.Register(&plugin.Registration{
			Type: plugins.InternalPlugin,
			ID:   clientPlugin,
			Requires: []plugin.Type{
				plugins.EventPlugin, plugins.LeasePlugin, plugins.ServicePlugin, plugins.GRPCPlugin,
				plugins.MetadataPlugin,
			},
			InitFn: func(ic *plugin.InitContext) (any, error) {
				db, err := ic.GetSingle(plugins.MetadataPlugin)
				if err != nil {
					return nil, err
				}

				handoff.db = db.(*metadata.DB)
				handoff.store, err = findStore(ic)
				if err != nil {
					return nil, err
				}

				handoff.client, err = newClient(ic)
				return handoff.client, err
			},
		})
	})

	handoff.mu.Lock()
	defer handoff.mu.Unlock()

	cfg := &srvconfig.Config{
		Version: 4,
		Root:    filepath.Join(root, "containerd"),
		State:   filepath.Join(state, "containerd"),
		RequiredPlugins: []string{"io.containerd.snapshotter.v1." + snapshotter,
			"io.containerd.internal.v1." + clientPlugin, "io.containerd.server.v1.ttrpc"},
		// Package shims owns the bundles. This plugin would adopt them if any import registered it.
		DisabledPlugins: []string{"io.containerd.runtime.v2.task"},
		Plugins: map[string]any{
			"io.containerd.server.v1.ttrpc": map[string]any{"address": EventSocket(state)},
			// Sync each layer before it is recorded as unpacked. Otherwise a power cut leaves it with empty files, and
			// no pull replaces it.
			"io.containerd.service.v1.diff-service": map[string]any{"sync_fs": true},
			// The engine triggers collections. On its own, containerd collects once at startup and then checks for
			// deletions every few seconds.
			"io.containerd.gc.v1.scheduler": map[string]any{
				"deletion_threshold": 0,
				"schedule_delay":     "0s",
				"startup_delay":      "2s",
				"pause_threshold":    0.001,
			},
		},
	}
	if err := server.CreateTopLevelDirectories(cfg); err != nil {
		return nil, nil, err
	}

	s, err := server.New(ctx, cfg)
	if err != nil {
		return nil, nil, fmt.Errorf("start containerd: %w", err)
	}

	if err := s.Start(ctx); err != nil {
		s.Stop()
		return nil, nil, fmt.Errorf("start containerd: %w", err)
	}

	s.Wait()
	cl, store, db := handoff.client, handoff.store, handoff.db
	handoff.client, handoff.store, handoff.db = nil, nil, nil
	if cl == nil {
		s.Stop()
		return nil, nil, errors.New("start containerd: its client plugin did not start")
	}

	return &Server{s, store, db}, cl, nil
}

// EventSocket returns the path at which containerd accepts the events of shims.
func EventSocket(state string) string { return filepath.Join(state, "ttrpc") }

// newClient returns a client of the running plugins. client.WithInMemoryServices would insist on a task service.
func newClient(ic *plugin.InitContext) (*client.Client, error) {
	var (
		opts    []client.ServicesOpt
		service = plugins.ServicePlugin
	)

	err := errors.Join(
		addService(&opts, ic, plugins.EventPlugin, "exchange", client.WithEventService),
		addService(&opts, ic, plugins.LeasePlugin, "manager", client.WithLeasesService),
		addService(&opts, ic, service, services.ContentService, client.WithContentStore),
		addService(&opts, ic, service, services.ImagesService, client.WithImageClient),
		addService(&opts, ic, service, services.SnapshotsService, client.WithSnapshotters),
		addService(&opts, ic, service, services.ContainersService, client.WithContainerClient),
		addService(&opts, ic, service, services.DiffService, client.WithDiffClient),
		addService(&opts, ic, service, services.NamespacesService, client.WithNamespaceClient),
		addService(&opts, ic, service, services.IntrospectionService, client.WithIntrospectionService),
	)
	if err != nil {
		return nil, err
	}

	return client.New("", client.WithServices(opts...))
}

// addService appends the option that makes a client use a plugin.
func addService[T any](
	opts *[]client.ServicesOpt,
	ic *plugin.InitContext,
	kind plugin.Type,
	id string,
	option func(T) client.ServicesOpt,
) error {
	instance, err := ic.GetByID(kind, id)
	if err != nil {
		return fmt.Errorf("plugin %s.%s: %w", kind, id, err)
	}

	*opts = append(*opts, option(instance.(T)))
	return nil
}

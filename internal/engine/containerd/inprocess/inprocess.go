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
	_ "github.com/containerd/containerd/v2/core/runtime/v2"
	"github.com/containerd/containerd/v2/plugins"
	_ "github.com/containerd/containerd/v2/plugins/content/local/plugin"
	_ "github.com/containerd/containerd/v2/plugins/diff/walking/plugin"
	_ "github.com/containerd/containerd/v2/plugins/events"
	_ "github.com/containerd/containerd/v2/plugins/gc"
	_ "github.com/containerd/containerd/v2/plugins/leases"
	_ "github.com/containerd/containerd/v2/plugins/metadata"
	_ "github.com/containerd/containerd/v2/plugins/mount"
	_ "github.com/containerd/containerd/v2/plugins/sandbox"
	_ "github.com/containerd/containerd/v2/plugins/server/ttrpc"
	_ "github.com/containerd/containerd/v2/plugins/services/containers"
	_ "github.com/containerd/containerd/v2/plugins/services/content"
	_ "github.com/containerd/containerd/v2/plugins/services/diff"
	_ "github.com/containerd/containerd/v2/plugins/services/events"
	_ "github.com/containerd/containerd/v2/plugins/services/images"
	_ "github.com/containerd/containerd/v2/plugins/services/introspection"
	_ "github.com/containerd/containerd/v2/plugins/services/leases"
	_ "github.com/containerd/containerd/v2/plugins/services/mounts"
	_ "github.com/containerd/containerd/v2/plugins/services/namespaces"
	_ "github.com/containerd/containerd/v2/plugins/services/sandbox"
	_ "github.com/containerd/containerd/v2/plugins/services/snapshots"
	_ "github.com/containerd/containerd/v2/plugins/services/streaming"
	_ "github.com/containerd/containerd/v2/plugins/services/tasks"
	_ "github.com/containerd/containerd/v2/plugins/services/transfer"
	_ "github.com/containerd/containerd/v2/plugins/services/version"
	_ "github.com/containerd/containerd/v2/plugins/services/warning"
	_ "github.com/containerd/containerd/v2/plugins/snapshots/overlay/plugin"
	_ "github.com/containerd/containerd/v2/plugins/streaming"
	_ "github.com/containerd/containerd/v2/plugins/transfer"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
)

// handoff passes the client from our plugin to Start. It is global because containerd's plugin registry is, and only
// a plugin can get at containerd's services. A client over a socket would take 0.3 ms per call instead of 2 µs (500
// calls: 156–206 ms against 1 ms).
var handoff struct {
	once   sync.Once
	mu     sync.Mutex // held while a server starts, since the registry and configuration are process-wide
	client *client.Client
}

const clientPlugin = "shoal-client"

// Start starts containerd and returns a client that calls it directly. Persistent data goes below root; sockets and
// runtime state go below state.
func Start(ctx context.Context, root, state, snapshotter string) (*server.Server, *client.Client, error) {
	handoff.once.Do(func() {
		registry.Register(&plugin.Registration{
			Type: plugins.InternalPlugin,
			ID:   clientPlugin,
			Requires: []plugin.Type{plugins.EventPlugin, plugins.LeasePlugin, plugins.SandboxStorePlugin,
				plugins.TransferPlugin, plugins.MountManagerPlugin, plugins.ServicePlugin},
			InitFn: func(ic *plugin.InitContext) (any, error) {
				var err error
				handoff.client, err = client.New("", client.WithInMemoryServices(ic))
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
		RequiredPlugins: []string{"io.containerd.snapshotter.v1." + snapshotter, "io.containerd.runtime.v2.task",
			"io.containerd.internal.v1." + clientPlugin, "io.containerd.server.v1.ttrpc"},
		Plugins: map[string]any{
			"io.containerd.server.v1.ttrpc": map[string]any{"address": filepath.Join(state, "ttrpc")},
			"io.containerd.shim.v1.manager": map[string]any{"socket_dir": filepath.Join(state, "s")},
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
	cl := handoff.client
	handoff.client = nil
	if cl == nil {
		s.Stop()
		return nil, nil, errors.New("start containerd: its client plugin did not start")
	}

	return s, cl, nil
}

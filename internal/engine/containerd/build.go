package containerd

import (
	"path/filepath"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/containerd/inprocess"
)

// Builder returns the engine's image builder. It is closed when Run returns.
func (e *Engine) Builder() engine.Builder { return e.builder }

// builderConfig returns the configuration of a builder that keeps its data in root.
func (e *Engine) builderConfig(root string) builder.Config {
	return builder.Config{
		Program:       e.cfg.BuildKit,
		Root:          root,
		State:         filepath.Join(e.cfg.State, filepath.Base(root)),
		Cache:         e.cfg.BuildCache,
		Cap:           e.cfg.BuildCap,
		Containerd:    e.client,
		Namespace:     e.cfg.Namespace,
		Snapshotter:   images.Snapshotter,
		Snapshots:     inprocess.SnapshotsDir(e.cfg.Root, images.Snapshotter),
		RegisterStore: e.server.RegisterStore,
		Registries:    e.images.RegistryConfig,
		Name:          e.images.TagBuilt,
		MarkMadeFor:   e.images.MarkMadeFor,
		FetchBase:     e.images.FetchBase,
		Sandboxes:     e.cfg.Sandboxes,
		HostGateways:  e.cfg.HostGateways,
		Defaults:      e.cfg.Defaults,
		Runtime:       e.cfg.Runtime,
		CgroupParent:  e.cfg.CgroupParent,
		AppArmor:      e.host.LoadDefaultAppArmor,
		Log:           e.cfg.Log,
	}
}

package containerd

import (
	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
	"shoal.dev/shoal/internal/engine/containerd/images"
)

// Builder gives what builds images for this engine. It ends with Run.
func (e *Engine) Builder() engine.Builder { return e.builder }

// builderConfig says what a builder with that folder works on.
func (e *Engine) builderConfig(root string) builder.Config {
	return builder.Config{
		Root:         root,
		Containerd:   e.client,
		Namespace:    e.cfg.Namespace,
		Snapshotter:  images.Snapshotter,
		Registries:   e.images.RegistryHosts,
		Name:         e.images.TagBuilt,
		Sandboxes:    e.cfg.Sandboxes,
		Runtime:      e.cfg.Runtime,
		CgroupParent: e.cfg.CgroupParent,
		AppArmor:     e.host.LoadDefaultAppArmor,
		Log:          e.cfg.Log,
	}
}

func (e *Engine) closeBuilder() {
	if err := e.builder.Close(); err != nil {
		e.cfg.Log.Warn("cannot close the build cache", "error", err)
	}
}

package containerd

import (
	"context"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/builder"
	"shoal.dev/shoal/internal/engine/ledger"
)

// Builder gives what builds images for this engine. It ends with Run.
func (e *Engine) Builder() engine.Builder { return e.builder }

// building says what a builder with that folder works on.
func (e *Engine) building(root string) builder.Config {
	return builder.Config{
		Root:         root,
		Containerd:   e.client,
		Namespace:    e.cfg.Namespace,
		Snapshotter:  snapshotter,
		Registries:   func(host string) ([]docker.RegistryHost, error) { return e.registries.pullHosts(host, nil) },
		Name:         e.nameBuilt,
		Sandboxes:    e.cfg.Sandboxes,
		Runtime:      e.cfg.Runtime,
		CgroupParent: e.cfg.CgroupParent,
		AppArmor: func() (string, error) {
			if !e.host.apparmor {
				return "", nil
			}

			return defaultAppArmor, loadAppArmor()
		},
		Log: e.cfg.Log,
	}
}

func (e *Engine) closeBuilder() {
	if err := e.builder.Close(); err != nil {
		e.cfg.Log.Warn("cannot close the build cache", "error", err)
	}
}

// nameBuilt names an image that was built as a pull does.
func (e *Engine) nameBuilt(ctx context.Context, name string, target ocispec.Descriptor) error {
	if !strings.HasPrefix(name, ledger.Dangling) {
		ref, err := ledger.ParseImageTag(name)
		if err != nil {
			return err
		}

		name = ref.String()
	}

	target = ocispec.Descriptor{MediaType: target.MediaType, Digest: target.Digest, Size: target.Size}
	e.known.forget(target.Digest)
	e.using.mu.Lock()
	defer e.using.mu.Unlock()
	return e.name(e.scope(ctx), name, target, "tag")
}

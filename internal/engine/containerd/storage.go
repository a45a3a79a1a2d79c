package containerd

import (
	"context"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/opencontainers/go-digest"

	"shoal.dev/shoal/internal/engine/containerd/shimdata"
	"shoal.dev/shoal/internal/lib/diskbudget"
)

const labelStack = "com.docker.stack.namespace"

// DiskLayout returns the accounts of the engine's directories. The layers of the build cache lie among the images'.
func (e *Engine) DiskLayout(ctx context.Context) diskbudget.Layout {
	layout := diskbudget.Layout{
		filepath.Join(e.cfg.Root, "containerd"): {Category: diskbudget.InImages},
		filepath.Join(e.cfg.Root, "build"):      {Category: diskbudget.InBuildCache},
		filepath.Join(e.cfg.Root, "logs"):       {Category: diskbudget.InRetainedLogs},
		e.cfg.VolumesDir():                      {Category: diskbudget.InVolumes},
		e.volumes.CopiesDir():                   {Category: diskbudget.InCopies},
	}
	for dir, stack := range e.kept.StackDirs() {
		layout[dir] = diskbudget.Account{Category: diskbudget.InRetainedLogs, Stack: stack}
	}

	stacks := map[string]string{} // by container ID
	for _, c := range e.ledger.All() {
		stack := c.Config.Labels[labelStack]
		stacks[c.ID] = stack
		layout[c.Dir] = diskbudget.Account{Category: diskbudget.InLogs, Stack: stack}
		layout[shimdata.SpoolDir(c.LogPath())] = diskbudget.Account{Category: diskbudget.InRetainedLogs, Stack: stack}

		rootfs, _ := e.snapshots.Mounts(e.withNamespace(ctx), c.ID) // the container may be gone
		if layers := layerDirs(rootfs); len(layers) > 0 {
			layout[filepath.Dir(layers[0])] = diskbudget.Account{Category: diskbudget.InContainers, Stack: stack}
		}
	}

	dirs, _ := os.ReadDir(e.cfg.VolumesDir()) // the count reports the error
	for _, dir := range dirs {
		v, err := e.volumes.Describe(dir.Name())
		if err != nil {
			continue
		}

		account := diskbudget.Account{Category: diskbudget.InVolumes, Stack: v.Labels[labelStack]}
		if account.Stack == "" && len(v.Users) > 0 { // an anonymous or external volume
			account.Stack = stacks[v.Users[0]]
		}
		if v.Aside() {
			account.Category = diskbudget.InOldData
		}
		layout[filepath.Join(e.cfg.VolumesDir(), dir.Name())] = account
	}

	return layout
}

// ImageSizesByStack returns the bytes of the blobs and layers that only one stack's images have.
func (e *Engine) ImageSizesByStack(ctx context.Context) (map[string]int64, error) {
	return e.images.SizesByOwner(ctx, labelStack)
}

// BuildLayersSize returns the bytes of the layers that build steps have written. Images have their own copies.
func (e *Engine) BuildLayersSize(ctx context.Context) (total int64, err error) {
	ctx = e.withNamespace(ctx)

	var names []string
	err = e.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		// An image's layer is named by a digest, and a container's layer is never committed.
		if info.Kind == snapshots.KindCommitted && digest.Digest(info.Name).Validate() != nil {
			names = append(names, info.Name)
		}
		return nil
	})

	for _, name := range names {
		usage, _ := e.snapshots.Usage(ctx, name) // zero if it was removed meanwhile
		total += usage.Size
	}
	return total, err
}

// IsReplaceable reports whether an image came from a registry, another node or a deploy, and so was not made by hand.
func (e *Engine) IsReplaceable(ctx context.Context, id string) bool {
	return e.images.IsReplaceable(ctx, id)
}

// CollectGarbage frees the space of everything that has been removed, and waits until that is done.
func (e *Engine) CollectGarbage(ctx context.Context) error { return e.images.CollectGarbage(ctx) }

package containerd

import (
	"context"
	"path/filepath"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/storage"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/images"
	"shoal.dev/shoal/internal/engine/containerd/logs"
)

// Inspect implements engine.Containers.
func (e *Engine) Inspect(_ context.Context, name string) (*container.InspectResponse, error) {
	c, err := e.ledger.FindOrLinked(name)
	if err != nil {
		return nil, err
	}

	r := e.ledger.Inspect(c)
	r.HostConfig = new(*r.HostConfig)
	r.HostConfig.Runtime = e.cfg.runtimeName(c)
	r.Driver = images.Snapshotter
	r.ExecIDs = e.execs.ActiveIDs(c.ID)
	r.Storage = &storage.Storage{
		RootFS: &storage.RootFSStorage{Snapshot: &storage.RootFSStorageSnapshot{Name: images.Snapshotter}},
	}
	r.AppArmorProfile = e.host.AppArmorProfile(c.HostConfig)

	etcDir := e.etcDir(c)
	r.HostnamePath = filepath.Join(etcDir, "hostname")
	r.HostsPath = filepath.Join(etcDir, "hosts")
	r.ResolvConfPath = filepath.Join(etcDir, "resolv.conf")
	return r, nil
}

// List implements engine.Containers.
func (e *Engine) List(ctx context.Context, o engine.ListOptions) ([]container.Summary, error) {
	ctx = e.withNamespace(ctx)
	list, err := e.ledger.List(o, func(ref string) []string {
		img, err := e.images.Find(ctx, ref, nil)
		if err != nil {
			return nil
		}

		return []string{img.ID}
	})
	if err != nil || !o.Size {
		return list, err
	}

	for i := range list {
		u, err := e.snapshots.Usage(ctx, list[i].ID)
		if err != nil {
			continue // removed meanwhile
		}

		list[i].SizeRw = u.Size
		list[i].SizeRootFs = u.Size
		if img, err := e.images.Find(ctx, list[i].ImageID, nil); err == nil {
			list[i].SizeRootFs += img.UnpackedSize
		}
	}

	return list, nil
}

// Logs implements engine.Containers.
func (e *Engine) Logs(ctx context.Context, name string, o engine.LogOptions, each func(engine.LogLine) error) error {
	return logs.Read(ctx, e.ledger, name, o, each)
}

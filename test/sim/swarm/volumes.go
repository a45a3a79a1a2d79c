package swarm

import (
	"context"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/container"

	enginefake "shoal.dev/shoal/internal/engine/fake"
	"shoal.dev/shoal/internal/node"
	"shoal.dev/shoal/internal/node/config"
)

// volumePort is the port that the fake kernel announces, and on which a home is therefore dialed.
const volumePort = 7946

// volumesDir returns the folder of the host's volumes. A crash does not replace it by a copy, as it does the data
// directory, because the engine knows a volume's disk by its inode.
func (h *host) volumesDir() string { return filepath.Join(h.world.opts.Dir, h.name+"-volumes") }

func (h *host) dataDir(volume string) string { return filepath.Join(h.volumesDir(), volume, "_data") }

// openVolumes gives the host's new engine its folder, in a run with [runOptions.Volumes].
func (h *host) openVolumes() {
	if !h.world.opts.Volumes {
		return
	}

	if mount := h.world.opts.MountDisks; mount != nil {
		if err := mount(h); err != nil {
			h.world.failf("mounting the disks of %s: %v", h.name, err)
		}
	}
	if err := h.engine.OpenVolumes(h.volumesDir()); err != nil {
		h.world.failf("opening the volumes of %s: %v", h.name, err)
	}
}

// addKeeper adds what a daemon needs to keep volumes, in a run with [runOptions.Volumes].
func (h *host) addKeeper(m *node.Machine, cfg *config.Config) {
	if !h.world.opts.Volumes {
		return
	}

	began := time.Now()
	m.Uptime = func() time.Duration { return time.Since(began) + time.Duration(h.uptimeOffset.Load()) }
	m.Hostname = h.name
	m.Volumes = volumeEngine{h.engine, h}
	cfg.EncryptedPort = volumePort
}

// volumeEngine adds freezes and leases to the fake engine. Whoever writes for its containers has to honor them.
type volumeEngine struct {
	*enginefake.Engine
	host *host
}

func (e volumeEngine) FreezeVolumes(
	ctx context.Context,
	_ []string,
	limit time.Duration,
	read func(context.Context) error,
) error {
	e.host.freezes.Add(1)
	defer e.host.freezes.Add(-1)

	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return read(ctx)
}

// CreateExec lets a dump hook succeed, for which a fake container has no shell.
func (e volumeEngine) CreateExec(ctx context.Context, name string, r container.ExecCreateRequest) (string, error) {
	r.Cmd = []string{"sleep 1s"}
	id, err := e.Engine.CreateExec(ctx, name, r)
	if err == nil {
		e.host.world.dumps.Add(1)
	}
	return id, err
}

func (e volumeEngine) LeaseVolume(_ context.Context, name string, end time.Time) error {
	_, err := e.VolumeStore().SetLease(name, end)
	return err
}

// isFrozen reports whether a freeze or the end of a lease keeps the host's containers from writing to the volume.
func (h *host) isFrozen(volume string) bool {
	end := h.currentEngine().VolumeStore().LeaseEnd(volume)
	return h.freezes.Load() > 0 || !end.IsZero() && time.Now().After(end)
}

package containerd

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/logship"
	"shoal.dev/shoal/internal/engine/volume"
)

// Create implements engine.Containers.
func (e *Engine) Create(ctx context.Context, s engine.Spec) (_ string, warnings []string, err error) {
	ctx = e.withNamespace(ctx)
	if s.Config == nil {
		return "", nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"config cannot be empty in order to create a container")
	}

	if s.HostConfig == nil {
		s.HostConfig = &container.HostConfig{}
	}

	// ResolveDonors returns a copy, so the changes below do not reach the caller.
	s.HostConfig, err = e.ledger.ResolveDonors(s.HostConfig)
	if err != nil {
		return "", nil, err
	}

	// Tuning options have no effect, so a mistake in a stored service or in the daemon's defaults must not keep
	// containers from running.
	if !ledger.IsTask(s.Config) {
		if err := logship.CheckTuning(s.HostConfig.LogConfig.Config); err != nil {
			return "", nil, err
		}
	}

	s.HostConfig.LogConfig = logs.WithDefaults(s.HostConfig.LogConfig, e.cfg.logConfig())
	e.cfg.applyDefaults(s.HostConfig)
	if err := e.validateSettings(s.Config, s.HostConfig); err != nil {
		return "", nil, err
	}

	opts, err := e.parseOptions(s.HostConfig)
	if err != nil {
		return "", nil, err
	}

	warnings, err = e.host.FitResources(&s.HostConfig.Resources, false)
	if err != nil {
		return "", nil, err
	}
	if err := ledger.CheckFiles(s.Files); err != nil {
		return "", nil, err
	}

	if err := e.checkBindSources(ctx, s.HostConfig.Mounts); err != nil {
		return "", nil, err
	}

	img, release, err := e.images.Acquire(ctx, s.Config.Image, s.Platform)
	if err != nil {
		return "", nil, err
	}
	defer release()

	if s.Platform == "" && img.Platform.OS != "" && !platforms.Default().Match(img.Platform) {
		warnings = append(warnings, fmt.Sprintf(
			"The requested image's platform (%s) does not match the detected host platform (%s) "+
				"and no specific platform was requested",
			platforms.FormatAll(img.Platform), platforms.FormatAll(platforms.DefaultSpec())))
	}

	cfg, err := ledger.MergeConfig(s.Config, img.Config)
	if err != nil {
		return "", nil, err
	}

	networks, err := ledger.ResolveNetworks(s.HostConfig, s.Networks, e.cfg.Sandboxes.FindNetwork)
	if err != nil {
		return "", nil, err
	}

	id := ledger.NewID()
	mounts, err := e.planMounts(cfg, s.HostConfig)
	if err != nil {
		return "", nil, err
	}
	if err := e.markBinds(mounts, s); err != nil {
		return "", nil, err
	}

	mounted, releaseMounted, err := e.acquireMountedImages(ctx, mounts)
	if err != nil {
		return "", nil, err
	}
	defer releaseMounted()

	name, err := e.ledger.Reserve(s.Name, id)
	if err != nil {
		return "", nil, err
	}

	if cfg.Hostname == "" {
		cfg.Hostname = id[:12]
		if s.HostConfig.NetworkMode.IsHost() || s.HostConfig.UTSMode.IsHost() {
			cfg.Hostname = e.hostname
		}
	}

	mountPoints, err := e.volumes.Claim(ctx, id, mounts)
	if err != nil {
		e.ledger.Release(name, id)
		return "", nil, err
	}

	c := &ledger.Container{
		ID:           id,
		Name:         name,
		Created:      time.Now().UTC(),
		Config:       cfg,
		HostConfig:   e.host.WithDefaults(s.HostConfig),
		ImageID:      img.ID,
		Manifest:     img.Manifest,
		Ingress:      s.Ingress,
		SharesBridge: s.SharesBridge,
		Egress:       s.Egress,
		Networks:     networks,
		Mounts:       mountPoints,
		Subpaths:     volume.Subpaths(mounts),
		Dir:          e.cfg.containerDir(id),
		Files:        engine.FileTargets(s.Files),
		State:        ledger.State{Status: container.StateCreated},
	}
	for _, m := range mounted {
		c.MountedImages = append(c.MountedImages, m.ID)
	}

	undo := func() {
		// Clean up even if ctx was canceled.
		_ = e.containers.Delete(context.WithoutCancel(ctx), id)
		e.scheduleGC()
		_ = os.RemoveAll(c.Dir)
		e.removeSecrets(c)
		e.releaseVolumes(ctx, c, true)
		e.ledger.Release(name, id)
	}

	if err := os.Mkdir(c.Dir, 0o710); err != nil {
		undo()
		return "", nil, err
	}

	// Create the record first. It protects the snapshot from garbage collection, so no lease is needed.
	if err := e.createRecord(ctx, c, img.Name, opts.runtimePath); err != nil {
		undo()
		return "", nil, fmt.Errorf("create container: %w", err)
	}

	if err := e.images.PrepareSnapshot(ctx, id, img); err != nil {
		undo()
		return "", nil, err
	}

	if err := e.prepareImageMounts(ctx, id, mounted); err != nil {
		undo()
		return "", nil, err
	}

	if err := e.populateVolumes(ctx, c, mounts); err != nil {
		undo()
		return "", nil, err
	}

	if err := e.handOverCopies(ctx, c, &s); err != nil {
		undo()
		return "", nil, err
	}

	if err := e.writeSecrets(c, s.Files); err != nil {
		undo()
		return "", nil, err
	}

	e.ledger.Add(c, "create")
	return id, append(warnings, e.portWarnings(c.HostConfig)...), nil
}

// portWarnings returns Docker's warning for ports published in host network mode. The result is never nil.
func (e *Engine) portWarnings(h *container.HostConfig) []string {
	list := []string{}
	if h.NetworkMode.IsHost() && (len(h.PortBindings) > 0 || h.PublishAllPorts) {
		list = append(list, "Published ports are discarded when using host network mode")
	}
	return list
}

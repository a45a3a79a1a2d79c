package containerd

import (
	"cmp"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine/containerd/crun"
	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/containerd/ocispec"
	"shoal.dev/shoal/internal/engine/ledger"
)

// containerOptions is the parsed form of a container's HostConfig. It is immutable and kept in memory only. It leaves
// out everything that Update and Rename can change, so it never goes stale.
type containerOptions struct {
	log         logs.Options
	runtimePath string
	spec        ocispec.Options
}

// parseOptions parses h, or returns the reason to reject it.
func (e *Engine) parseOptions(h *container.HostConfig) (*containerOptions, error) {
	log, err := logs.ParseOptions(h.LogConfig)
	if err != nil {
		return nil, err
	}

	runtimePath, err := e.cfg.runtimePath(cmp.Or(h.Runtime, ocispec.DefaultRuntime))
	if err != nil {
		return nil, err
	}

	if e.cfg.SystemdCgroup && h.CgroupParent != "" {
		if name, ok := strings.CutSuffix(h.CgroupParent, ".slice"); !ok || name == "" {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
				`cgroup-parent for systemd cgroup should be a valid slice named as "xxx.slice"`)
		}
	}

	spec, err := e.host.ParseOptions(h)
	if err != nil {
		return nil, err
	}

	return &containerOptions{log: log, runtimePath: runtimePath, spec: spec}, nil
}

// loadOptions returns the options that Create parsed for c. If a previous daemon created c, they are parsed on first
// use, so an option that the host no longer supports fails only that container's start. The caller holds c's lock.
func (e *Engine) loadOptions(c *ledger.Container) (*containerOptions, error) {
	if opts, ok := e.options.Load(c.ID); ok {
		return opts.(*containerOptions), nil
	}

	opts, err := e.parseOptions(c.HostConfig)
	if err != nil {
		return nil, err
	}

	e.options.Store(c.ID, opts)
	return opts, nil
}

// validateSettings rejects settings that Docker rejects or Shoal does not implement. It covers the settings that need
// no parsing; parseOptions and [ocispec.Host.FitResources] check the rest.
func (e *Engine) validateSettings(c *container.Config, h *container.HostConfig) error {
	if err := ledger.CheckOptions(c, h); err != nil {
		return err
	}
	if err := container.ValidateRestartPolicy(h.RestartPolicy); err != nil {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}
	if h.AutoRemove && !h.RestartPolicy.IsNone() {
		return ledger.Errorf(errdefs.ErrInvalidArgument, "can't create 'AutoRemove' container with restart policy")
	}

	if e.cfg.prefersCrun(h.Runtime) && !e.cfg.prefersCrun("") { // the default was checked at startup
		if err := crun.Check(FindCrun(e.cfg.Runtime), e.cfg.SystemdCgroup); err != nil {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "%s", err)
		}
	}

	if h.Cgroup != "" {
		return notImplemented("another container's cgroup")
	}
	if _, err := ledger.PortRequests(nil, h); err != nil {
		return err
	}

	switch m := h.NetworkMode; {
	case m.IsHost(), m.IsNone(), m.IsContainer():
	case e.cfg.Sandboxes == nil:
		return notImplemented("networks on a host without Shoal's network")
	}

	return ledger.CheckProcess(c)
}

func notImplemented(what string) error {
	return ledger.Errorf(errdefs.ErrNotImplemented, "not implemented yet: %s", what)
}

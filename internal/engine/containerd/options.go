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

// containerOptions is the parsed form of a container's HostConfig.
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

// validateSettings rejects settings that Docker rejects or Shoal does not implement. It covers the settings that need
// no parsing; parseOptions and [ocispec.Host.FitResources] check the rest.
func (e *Engine) validateSettings(c *container.Config, h *container.HostConfig) error {
	if err := ledger.CheckOptions(c, h); err != nil {
		return err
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

	return ledger.CheckProcess(c)
}

func notImplemented(what string) error {
	return ledger.Errorf(errdefs.ErrNotImplemented, "not implemented yet: %s", what)
}

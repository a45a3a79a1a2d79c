package httpapi

import (
	"context"
	"net/http"
	"path"
	"runtime"
	"slices"
	"time"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"shoal.dev/shoal/internal/api/httpapi/compat"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/release"
)

func (a *api) systemRoutes() []route {
	withDisk := requireBackend(a.Disk != nil, "disk usage reports")
	withEvents := requireBackend(a.Events != nil, "events")
	return []route{
		get("/_ping", a.ping),
		head("/_ping", a.ping),
		get("/version", a.systemVersion),
		get("/info", a.systemInfo),
		get("/system/df", withDisk(a.diskUsage)).noTimeout(),
		get("/events", withEvents(a.streamEvents)).noTimeout(),
		get("/plugins", a.listPlugins),
	}
}

// listPlugins returns an empty list rather than 501, because clients call it before offering drivers to their users.
func (a *api) listPlugins(c *call) error {
	filters, err := c.filters()
	if err != nil {
		return err
	}

	for name := range filters {
		if name != "enabled" && name != "capability" {
			return invalidArgument("invalid filter '%s'", name)
		}
	}

	for _, v := range filters["enabled"] {
		if !slices.Contains([]string{"true", "1", "false", "0"}, v) {
			return invalidArgument("invalid filter 'enabled=%s'", v)
		}
	}

	return c.writeJSON(http.StatusOK, []plugin.Plugin{})
}

func (a *api) ping(c *call) error {
	h := c.w.Header()
	h.Set("Cache-Control", "no-cache, no-store, must-revalidate")
	h.Set("Pragma", "no-cache")
	h.Set("Swarm", swarmStatus(a.swarmInfo(c.Context())))
	if a.Builder != nil {
		h.Set("Builder-Version", string(build.BuilderBuildKit))
	}

	h.Set("Content-Type", "text/plain; charset=utf-8")
	if c.Method == http.MethodHead {
		h.Set("Content-Length", "0")
		return nil
	}

	_, _ = c.w.Write([]byte("OK"))
	return nil
}

// swarmStatus returns the Swarm header, from which a client decides which commands to show: inactive, pending, error,
// locked, active/worker or active/manager.
func swarmStatus(i swarm.Info) string {
	if i.LocalNodeState != swarm.LocalNodeStateActive {
		return string(i.LocalNodeState)
	}
	if i.ControlAvailable {
		return "active/manager"
	}
	return "active/worker"
}

func (a *api) swarmInfo(ctx context.Context) swarm.Info {
	var i swarm.Info
	if a.Swarm != nil {
		i = a.Swarm.Info(ctx)
	}
	if i.LocalNodeState == "" {
		i.LocalNodeState = swarm.LocalNodeStateInactive
	}
	return i
}

func (a *api) systemVersion(c *call) error {
	var host system.Info
	if a.Host != nil {
		// Omit host details on error. This is a client's first request and should not fail.
		host, _ = a.Host.Info(c.Context())
	}

	kernel := host.KernelVersion
	var components []system.ComponentVersion
	for _, p := range []struct{ name, version string }{
		{"containerd", host.ContainerdCommit.ID},
		{"runc", host.RuncCommit.ID},
		{host.InitBinary, host.InitCommit.ID},
	} {
		if p.name != "" && p.version != "" {
			components = append(components, system.ComponentVersion{Name: path.Base(p.name), Version: p.version})
		}
	}

	engineVersion := a.Version
	if c.toolSupport() != nil {
		engineVersion = dockerVersion
		components = append(components, system.ComponentVersion{Name: "Shoal", Version: a.Version})
	}

	version := system.VersionResponse{
		Platform:      system.PlatformInfo{Name: "Shoal"},
		Version:       engineVersion,
		APIVersion:    compat.Newest.String(),
		MinAPIVersion: compat.Oldest.String(),
		Os:            runtime.GOOS,
		Arch:          runtime.GOARCH,
		GoVersion:     runtime.Version(),
		GitCommit:     release.Commit(),
		BuildTime:     release.CommitTime(),
		KernelVersion: kernel,
		Components: append([]system.ComponentVersion{{
			Name:    "Engine",
			Version: engineVersion,
			Details: map[string]string{
				"ApiVersion":    compat.Newest.String(),
				"MinAPIVersion": compat.Oldest.String(),
				"Os":            runtime.GOOS,
				"Arch":          runtime.GOARCH,
				"GoVersion":     runtime.Version(),
				"GitCommit":     release.Commit(),
				"BuildTime":     release.CommitTime(),
				"KernelVersion": kernel,
				"Experimental":  "false",
			},
		}}, components...),
	}
	return c.writeJSON(http.StatusOK, visible.To(c.Context()).Version(version))
}

func (a *api) systemInfo(c *call) error {
	var i system.Info
	if a.Host != nil {
		var err error
		i, err = a.Host.Info(c.Context())
		if err != nil {
			return err
		}
	}

	if a.Usage != nil {
		u, err := a.Usage.Usage(c.Context())
		if err != nil {
			return err
		}

		i.ContainersRunning = u.Running
		i.ContainersPaused = u.Paused
		i.ContainersStopped = u.Stopped
		i.Containers = u.Running + u.Paused + u.Stopped
		i.Images = u.Images
	}

	i.Swarm = a.swarmInfo(c.Context())
	i.Warnings = append(nonNil(i.Warnings), i.Swarm.Warnings...)
	i.ServerVersion = a.Version
	if support := c.toolSupport(); support != nil {
		i.ServerVersion, i.Driver = dockerVersion, dockerDriver
		i.DockerRootDir = support.ExposeLayers(c.Context())
	}

	i.SystemTime = time.Now().Format(time.RFC3339Nano)
	i.NGoroutines = runtime.NumGoroutine()
	return c.writeJSON(http.StatusOK, visible.To(c.Context()).Info(i))
}

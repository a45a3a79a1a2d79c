package ledger

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/storage"
)

// Argv returns the container's entrypoint followed by its command.
func (c *Container) Argv() []string {
	return slices.Concat(c.Config.Entrypoint, c.Config.Cmd)
}

// LogPath returns the path of the container's log file, or "" if it has none.
func (c *Container) LogPath() string {
	switch {
	case c.Dir == "" || c.HostConfig.LogConfig.Type == "none":
		return ""
	case c.HostConfig.LogConfig.Type == "" || c.HostConfig.LogConfig.Type == "json-file":
		return filepath.Join(c.Dir, c.ID+"-json.log")
	}
	return filepath.Join(c.Dir, "container.log")
}

// inspectLogPath returns the log path for `inspect`. As in Docker, only the json-file driver reports one.
func (c *Container) inspectLogPath() string {
	if t := c.HostConfig.LogConfig.Type; t != "" && t != "json-file" {
		return ""
	}
	return c.LogPath()
}

// cachedSummary holds the `ps` summary of one record, without the time-dependent status text.
type cachedSummary struct {
	record  *Container
	summary container.Summary
}

// summaries returns the `ps` summaries of the containers. Their maps and slices are shared and must not be modified.
func (l *Ledger) summaries(all []*Container) []container.Summary {
	now := time.Now()
	list := make([]container.Summary, len(all))

	l.mu.Lock()
	defer l.mu.Unlock()

	linkNames := l.linkNamesLocked()
	for i, c := range all {
		e := l.byID[c.ID]
		if e == nil { // removed meanwhile
			e = &entry{}
		}

		// Records are immutable, so any change yields a new pointer.
		if e.cached.record != c || !slices.Equal(e.cached.summary.Names[1:], linkNames[c.ID]) {
			e.cached = cachedSummary{c, buildSummary(c, linkNames[c.ID])}
		}

		list[i] = e.cached.summary
		list[i].Status = statusText(&c.State, now)
	}

	return list
}

func buildSummary(c *Container, linkNames []string) container.Summary {
	s := container.Summary{
		ID:              c.ID,
		Names:           append([]string{"/" + c.Name}, linkNames...),
		Image:           c.Config.Image,
		ImageID:         c.ImageID,
		Command:         formatCommand(c.Argv()),
		Created:         c.Created.Unix(),
		Ports:           portSummaries(c),
		Labels:          c.Config.Labels,
		State:           c.State.Status,
		NetworkSettings: &container.NetworkSettingsSummary{Networks: endpointSettings(c)},
		Mounts:          c.Mounts,
		Health:          healthSummary(c),
	}
	s.ImageManifestDescriptor = c.Manifest
	s.HostConfig.NetworkMode = string(c.HostConfig.NetworkMode)
	s.HostConfig.Annotations = c.HostConfig.Annotations
	if s.Labels == nil {
		s.Labels = map[string]string{}
	}

	if s.Mounts == nil {
		s.Mounts = []container.MountPoint{}
	}

	return s
}

// inspectResponse converts a record to an `inspect` response.
func inspectResponse(c *Container) *container.InspectResponse {
	argv := c.Argv()
	path, args := "", []string{}
	if len(argv) > 0 {
		path, args = argv[0], argv[1:]
	}

	mounts := c.Mounts
	if mounts == nil {
		mounts = []container.MountPoint{}
	}

	sandboxID := ""
	if c.State.Sandbox.NetNS != "" {
		sandboxID = c.ID // a sandbox is known by its container
	}

	return &container.InspectResponse{
		ID:      c.ID,
		Created: c.Created.UTC().Format(time.RFC3339Nano),
		Path:    path,
		Args:    args,
		State: &container.State{
			Status:     c.State.Status,
			Running:    c.Active(),
			Restarting: c.State.Status == container.StateRestarting,
			Paused:     c.State.Status == container.StatePaused,
			OOMKilled:  c.State.OOMKilled,
			Pid:        c.State.Pid,
			ExitCode:   c.State.ExitCode,
			Error:      c.State.Error,
			StartedAt:  c.State.StartedAt.UTC().Format(time.RFC3339Nano),
			FinishedAt: c.State.FinishedAt.UTC().Format(time.RFC3339Nano),
			Health:     inspectHealth(c),
		},
		Image:                   c.ImageID,
		RestartCount:            c.State.Restarts,
		Name:                    "/" + c.Name,
		LogPath:                 c.inspectLogPath(),
		Platform:                "linux",
		HostConfig:              c.HostConfig,
		Storage:                 &storage.Storage{},
		Mounts:                  mounts,
		Config:                  c.Config,
		ImageManifestDescriptor: c.Manifest,
		NetworkSettings: &container.NetworkSettings{
			SandboxID:  sandboxID,
			SandboxKey: c.State.Sandbox.NetNS,
			Ports:      portMap(c),
			Networks:   endpointSettings(c),
		},
	}
}

// formatCommand joins a command line for `ps`, quoting arguments that contain whitespace.
func formatCommand(argv []string) string {
	var b strings.Builder
	for i, a := range argv {
		switch {
		case i == 0:
			b.WriteString(a)
		case strings.ContainsAny(a, " \t\n"):
			b.WriteString(" '" + a + "'")
		default:
			b.WriteString(" " + a)
		}
	}

	return b.String()
}

// statusText describes a state in Docker's words, such as "Up 3 minutes" or "Exited (0) 2 hours ago".
func statusText(s *State, now time.Time) string {
	switch s.Status {
	case container.StateRunning:
		up := "Up " + units.HumanDuration(now.Sub(s.StartedAt))
		switch {
		case s.Health == nil:
			return up
		case s.Health.Status == container.Starting:
			return up + " (health: starting)"
		}

		return up + " (" + string(s.Health.Status) + ")"
	case container.StatePaused:
		return "Up " + units.HumanDuration(now.Sub(s.StartedAt)) + " (Paused)"
	case container.StateRestarting:
		return fmt.Sprintf("Restarting (%d) %s ago", s.ExitCode, units.HumanDuration(now.Sub(s.FinishedAt)))
	case container.StateExited:
		return fmt.Sprintf("Exited (%d) %s ago", s.ExitCode, units.HumanDuration(now.Sub(s.FinishedAt)))
	case container.StateRemoving:
		return "Removal In Progress"
	case container.StateDead:
		return "Dead"
	default:
		return "Created"
	}
}

package runnable

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/engine/containerd/logs"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
)

// templated matches a text from its first template action to its last.
var templated = regexp.MustCompile(`(?s)\s*\{\{.*\}\}\s*`)

// checkContainerOptions applies those of the engine's checks that do not depend on the node.
func checkContainerOptions(c *swarm.ContainerSpec) error {
	config := &container.Config{WorkingDir: c.Dir, Env: c.Env, StopSignal: c.StopSignal}
	if !templated.MatchString(c.Hostname) {
		config.Hostname = c.Hostname
	}

	if err := ledger.CheckProcess(config); err != nil {
		return err
	}

	for _, name := range slices.Concat(c.CapabilityAdd, c.CapabilityDrop) {
		if _, err := ledger.ParseCapability(name); err != nil {
			return err
		}
	}

	host := &container.HostConfig{OomScoreAdj: int(c.OomScoreAdj), Mounts: c.Mounts, GroupAdd: c.Groups}
	return ledger.CheckOptions(config, host)
}

func checkLogDriver(d *swarm.Driver) error {
	return logs.CheckForAnyHost(container.LogConfig{Type: d.Name, Config: d.Options})
}

func checkMount(m mount.Mount) error {
	if o := m.TmpfsOptions; o != nil && o.SizeBytes < 0 {
		return fmt.Errorf("mount at %s: invalid tmpfs size %d: must not be negative", m.Target, o.SizeBytes)
	}

	if m.Type == mount.TypeVolume {
		m.Source = templated.ReplaceAllString(m.Source, "TEMPLATE") // only the node knows that part
	}

	if err := volume.CheckMount(m); err != nil {
		return fmt.Errorf("mount at %s: %w", m.Target, err)
	}

	return nil
}

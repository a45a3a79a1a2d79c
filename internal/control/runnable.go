package control

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/engine/ledger"
	"shoal.dev/shoal/internal/engine/volume"
)

// checkRunnable rejects settings that can work on no node. A service may keep the ones it already has, so that it
// can still be scaled and mended step by step. old is nil for a new service.
func checkRunnable(s, old *cluster.Service) error {
	known := map[string]bool{}
	if old != nil {
		for _, err := range findProblems(&old.Spec) {
			known[err.Error()] = true
		}
	}

	for _, err := range findProblems(&s.Spec) {
		if !known[err.Error()] {
			return invalidArgument("service %s: %s", s.Spec.Name, err)
		}
	}

	return nil
}

// findProblems returns an error for each setting that can work on no node.
func findProblems(spec *swarm.ServiceSpec) []error {
	errs := findUnreachablePorts(spec)
	if p := spec.TaskTemplate.Placement; p != nil && len(p.Preferences) > cluster.MaxPreferences {
		errs = append(errs, fmt.Errorf("%d placement preferences are too many: the maximum is %d",
			len(p.Preferences), cluster.MaxPreferences))
	}

	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		errs = append(errs, checkContainerOptions(c))
		targets := map[string]bool{}
		for _, m := range c.Mounts {
			errs = append(errs, checkMount(m))

			target := path.Clean(m.Target)
			if targets[target] {
				errs = append(errs, errors.New("duplicate mount point: "+target))
			}

			targets[target] = true
		}
	}

	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

// findUnreachablePorts returns an error for each port that is published from the host's network, where nothing
// forwards it. A host-mode port that maps to itself needs no forwarding.
func findUnreachablePorts(spec *swarm.ServiceSpec) (errs []error) {
	if !cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork) {
		return nil
	}

	for _, p := range endpointSpec(*spec).Ports {
		if p.PublishMode != swarm.PortConfigPublishModeHost || p.PublishedPort != p.TargetPort {
			errs = append(errs, fmt.Errorf("port %d cannot be published from the host network, where tasks listen "+
				"directly on their node's ports: remove the published port, or use another network", p.TargetPort))
		}
	}

	return errs
}

// checkContainerOptions applies those of the engine's checks that do not depend on the node.
func checkContainerOptions(c *swarm.ContainerSpec) error {
	config := &container.Config{WorkingDir: c.Dir, Env: c.Env, StopSignal: c.StopSignal}
	if !isTemplate(c.Hostname) {
		config.Hostname = c.Hostname
	}

	if err := ledger.CheckProcess(config); err != nil {
		return err
	}

	return ledger.CheckOptions(config, &container.HostConfig{OomScoreAdj: int(c.OomScoreAdj)})
}

func checkMount(m mount.Mount) error {
	if o := m.TmpfsOptions; o != nil && o.SizeBytes < 0 {
		return fmt.Errorf("mount at %s: invalid tmpfs size %d: must not be negative", m.Target, o.SizeBytes)
	}

	if m.Type == mount.TypeVolume && isTemplate(m.Source) {
		m.Source = "template" // only the node knows the name
	}

	if err := volume.CheckMount(m); err != nil {
		return fmt.Errorf("mount at %s: %w", m.Target, err)
	}

	return nil
}

func isTemplate(text string) bool { return strings.Contains(text, "{{") }

// Package runnable finds the settings of a valid service spec that can work on no node, or that would hold up the other
// services. Managers and the client's check of Compose files share it.
package runnable

import (
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// MaxMeshPorts keeps a service within one entry of the Raft log, where its record lists each port four times.
	MaxMeshPorts = 12_000
	// maxHostPorts leaves room for the 10,000 ports of a media server, in two protocols.
	maxHostPorts = 20_480
	// maxEntries limits the lists whose entries cost work for each task or node.
	maxEntries = 1000
	// maxArgument is the longest argument or NAME=VALUE with which Linux starts a program, on pages of 4 KiB.
	maxArgument = 128<<10 - 1
)

// Problems returns an error for each such setting.
func Problems(spec *swarm.ServiceSpec) []error {
	errs := append(findLongLists(spec), findUnreachablePorts(spec)...)
	if d := spec.TaskTemplate.LogDriver; d != nil {
		errs = append(errs, checkLogDriver(d))
	}

	if c := spec.TaskTemplate.ContainerSpec; c != nil {
		errs = append(errs, checkContainerOptions(c))
		errs = append(errs, findHostSysctls(c.Sysctls)...)
		errs = append(errs, findInvalidArguments(c)...)

		targets := map[string]bool{}
		for _, m := range c.Mounts {
			errs = append(errs, checkVolumeDriver(m), checkMount(m))

			target := path.Clean(m.Target)
			if targets[target] {
				errs = append(errs, errors.New("duplicate mount point: "+target))
			}

			targets[target] = true
		}
	}

	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

// checkVolumeDriver refuses a volume plugin, for which a task would wait forever.
func checkVolumeDriver(m mount.Mount) error {
	o := m.VolumeOptions
	if o == nil || o.DriverConfig == nil || o.DriverConfig.Name == "" || o.DriverConfig.Name == "local" {
		return nil
	}

	return fmt.Errorf("mount at %s: the volume driver %q is a plugin, and Shoal has none: use the driver local, "+
		"which mounts NFS and CIFS, or mount the storage on the nodes and bind it", m.Target, o.DriverConfig.Name)
}

// namespacedSysctls holds the prefixes of the kernel's settings that a container has its own copy of.
var namespacedSysctls = []string{
	"net.", "fs.mqueue.", "kernel.msg", "kernel.sem", "kernel.shm", "kernel.domainname", "user.",
}

// findHostSysctls returns an error for each sysctl that the runtimes refuse, because it would change the whole node.
func findHostSysctls(sysctls map[string]string) (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(sysctls)) {
		dotted := strings.ReplaceAll(name, "/", ".")
		if !slices.ContainsFunc(namespacedSysctls, func(p string) bool { return strings.HasPrefix(dotted, p) }) {
			errs = append(errs, fmt.Errorf("sysctl %q cannot be set for a container: "+
				"remove it, and set it in /etc/sysctl.d on the nodes", name))
		}
	}

	return errs
}

// findUnreachablePorts returns an error for each port that is published from the host's network, where nothing
// forwards it. A host-mode port that maps to itself needs no forwarding.
func findUnreachablePorts(spec *swarm.ServiceSpec) (errs []error) {
	if spec.EndpointSpec == nil || !cluster.UsesNetwork(&spec.TaskTemplate, cluster.HostNetwork) {
		return nil
	}

	for _, p := range spec.EndpointSpec.Ports {
		if p.PublishMode != swarm.PortConfigPublishModeHost || p.PublishedPort != p.TargetPort {
			errs = append(errs, fmt.Errorf("port %d cannot be published from the host network, where tasks listen "+
				"directly on their node's ports: remove the published port, or use another network", p.TargetPort))
		}
	}

	return errs
}

// findLongLists returns an error for each list that is over its limit.
func findLongLists(spec *swarm.ServiceSpec) (errs []error) {
	check := func(what string, count, limit int, advice string) {
		if count > limit {
			errs = append(errs, fmt.Errorf("%d %s are too many: the maximum is %d%s", count, what, limit, advice))
		}
	}

	if e := spec.EndpointSpec; e != nil {
		onHost := len(cluster.HostPorts(e))
		check("ports on the routing mesh", len(e.Ports)-onHost, MaxMeshPorts, "; use the host's network")
		check("host-mode ports", onHost, maxHostPorts, "; use the host's network")
	}

	task := &spec.TaskTemplate
	if p := task.Placement; p != nil {
		check("placement preferences", len(p.Preferences), cluster.MaxPreferences, "")
		check("constraints", len(p.Constraints), maxEntries, "")
		check("platforms", len(p.Platforms), maxEntries, "")
	}
	if r := task.Resources; r != nil && r.Reservations != nil {
		check("generic resources", len(r.Reservations.GenericResources), maxEntries, "")
	}
	if c := task.ContainerSpec; c != nil {
		check("secrets and configs", len(c.Secrets)+len(c.Configs), maxEntries, "")
	}

	check("networks", len(task.Networks), maxEntries, "")
	for _, n := range task.Networks {
		check("aliases on a network", len(n.Aliases), maxEntries, "")
	}

	return errs
}

// findInvalidArguments returns an error for each variable or argument with which Linux starts no program.
func findInvalidArguments(c *swarm.ContainerSpec) (errs []error) {
	check := func(what, text string) {
		if len(text) > maxArgument {
			errs = append(errs, fmt.Errorf("%s has %d bytes, and Linux allows %d: pass it as a file, in a config or a secret",
				what, len(text), maxArgument))
		}
		if strings.ContainsRune(text, 0) {
			errs = append(errs, fmt.Errorf("%s contains a NUL byte: pass it as a file, in a config or a secret", what))
		}
	}

	for _, entry := range c.Env {
		name, _, _ := strings.Cut(entry, "=")
		check(fmt.Sprintf("variable %.80s", name), entry)
	}
	for _, argument := range slices.Concat(c.Command, c.Args) {
		check("an argument of the command", argument)
	}
	return errs
}

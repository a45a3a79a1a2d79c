package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// A slot volume is what the mode "compose" makes of an anonymous volume, or of an image's VOLUME: a volume that is
// named after its service, slot and path, such as shop_db.1.var.lib.mysql.

const slotInName = ".{{.Task.Slot}}."

var (
	// unusualInName matches what a volume's name cannot show of a path. Dots stand for its slashes.
	unusualInName = regexp.MustCompile(`[^a-zA-Z0-9_/-]+`)

	// codeFolders has the usual names of the folders that a build installs or compiles.
	codeFolders = []string{
		"node_modules", "bower_components", "vendor", "bundle", "venv", ".venv", "site-packages", "deps", "_build",
		"build", "dist", "target", "bin", "obj", ".next", ".nuxt", ".svelte-kit", ".angular", "__pycache__",
	}
)

// PathInName returns a relative path as a part of a volume's name. No two paths share one. Deployed stacks find their
// data by it, so it must never change.
func PathInName(relative string) string {
	const maxLength = 100

	name := strings.ReplaceAll(unusualInName.ReplaceAllString(relative, "_"), "/", ".")
	if unusualInName.MatchString(relative) || len(name) > maxLength {
		sum := sha256.Sum256([]byte(relative))
		name = fmt.Sprintf("%.*s..%x", maxLength, name, sum[:4])
	}
	return name
}

// IsSlotVolume reports whether a mount of the named service is a slot volume.
func IsSlotVolume(service string, m mount.Mount) bool {
	return m.Type == mount.TypeVolume && strings.HasPrefix(m.Source, service+slotInName)
}

// SlotVolumePaths returns where a template of the named service has slot volumes.
func SlotVolumePaths(service string, t *swarm.TaskSpec) (paths []string) {
	for _, m := range cmp.Or(t.ContainerSpec, &swarm.ContainerSpec{}).Mounts {
		if IsSlotVolume(service, m) {
			paths = append(paths, m.Target)
		}
	}
	return paths
}

// WantsSlotVolumes reports whether a service keeps the data of its anonymous volumes. A job's slots end with its run.
func WantsSlotVolumes(spec *swarm.ServiceSpec) bool {
	isJob := IsJob(spec)
	return IsComposeMode(spec.Labels) && spec.Labels[LabelData] != DataAny && !isJob
}

// WithSlotVolumes returns a container's mounts with slot volumes for the anonymous ones, and for those of its image that
// no mount replaces. One that only shields code stays anonymous, so that each task gets that of its own image.
func WithSlotVolumes(service, stack string, c *swarm.ContainerSpec, ofImage []string) []mount.Mount {
	mounts := deepCopy(c.Mounts)
	for _, target := range slices.Sorted(slices.Values(ofImage)) {
		m := mount.Mount{Type: mount.TypeVolume, Target: path.Join("/", target)}
		isThere := func(other mount.Mount) bool { return path.Clean(other.Target) == m.Target }
		if !slices.ContainsFunc(mounts, isThere) && !ShieldsCode(c, m.Target) && !strings.Contains(target, "{{") {
			mounts = append(mounts, m)
		}
	}

	for i, m := range mounts {
		options := cmp.Or(m.VolumeOptions, &mount.VolumeOptions{})
		if m.Type != mount.TypeVolume || m.Source != "" || m.ReadOnly || options.DriverConfig != nil ||
			ShieldsCode(c, m.Target) {
			continue
		}

		if options.Labels == nil {
			options.Labels = map[string]string{}
		}
		options.Labels[LabelStack] = stack
		mounts[i].Source, mounts[i].VolumeOptions = service+slotInName+PathInName(path.Join("/", m.Target)[1:]), options
	}
	return mounts
}

// ShieldsCode reports whether an anonymous volume at target is there to show a folder of a built image, as for
// /app/node_modules below a copy of the project.
func ShieldsCode(c *swarm.ContainerSpec, target string) bool {
	return IsSwarmImage(c.Image) && slices.Contains(codeFolders, path.Base(target))
}

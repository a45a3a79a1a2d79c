package cluster

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// LabelFill on a mount's volume names the target of an image mount. Each new task first brings the changes of that
// image's files into the volume. See ADR 79.
const LabelFill = "shoal.fill"

var fillFeature = Feature{"a volume that is seeded from a folder", Level5}

// LabelMode on a mount's volume is the octal mode of the volume's top folder. Together with [LabelOwner], it applies
// while that folder is empty, or still has the owner and the mode with which it was created.
const LabelMode = "shoal.mode"

var modeFeature = Feature{"the mode of a ./ folder", Level6}

func hasVolumeModes(t *swarm.TaskSpec) bool {
	hasMode := func(m mount.Mount) bool { return m.VolumeOptions != nil && m.VolumeOptions.Labels[LabelMode] != "" }
	return t.ContainerSpec != nil && slices.ContainsFunc(t.ContainerSpec.Mounts, hasMode)
}

// FilledFrom returns a mount's [LabelFill], or "".
func FilledFrom(m mount.Mount) string {
	if m.Type != mount.TypeVolume || m.VolumeOptions == nil {
		return ""
	}
	return m.VolumeOptions.Labels[LabelFill]
}

func hasFilledVolumes(t *swarm.TaskSpec) bool {
	isFilled := func(m mount.Mount) bool { return FilledFrom(m) != "" }
	return t.ContainerSpec != nil && slices.ContainsFunc(t.ContainerSpec.Mounts, isFilled)
}

// IsFromFolder reports whether a mount is what a deploy of the stack has made of a relative bind.
func IsFromFolder(stack string, m mount.Mount) bool {
	if m.Type == mount.TypeImage {
		return strings.HasPrefix(m.Source, StackImageName(stack, "files")+"@")
	}
	return FilledFrom(m) != "" || m.Type == mount.TypeVolume && strings.HasPrefix(m.Source, stack+"_bind-")
}

// IsNamedLikeFolder reports whether a volume has a name that a deploy of the stack gives to a relative bind.
func IsNamedLikeFolder(stack, volume string) bool {
	hasPrefix := func(prefix string) bool { return strings.HasPrefix(volume, stack+prefix) }
	return volume == stack+"_files" || slices.ContainsFunc([]string{"_bind-", "_files-", "_files.seeded"}, hasPrefix)
}

package cluster

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
)

// LabelFill on a mount's volume names the target of an image mount. Each new task first brings the changes of that
// image's files into the volume. See ADR 79.
const LabelFill = "shoal.fill"

// LabelMode on a mount's volume is the octal mode of the volume's top folder. Together with [LabelOwner], it applies
// while that folder is empty, or still has the owner and the mode with which it was created.
const LabelMode = "shoal.mode"

// FilledFrom returns a mount's [LabelFill], or "".
func FilledFrom(m mount.Mount) string {
	if m.Type != mount.TypeVolume || m.VolumeOptions == nil {
		return ""
	}
	return m.VolumeOptions.Labels[LabelFill]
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

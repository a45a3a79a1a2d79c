package preview

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// ShortVolumeName returns the name by which the rules list one of the parent's volumes.
func ShortVolumeName(parent, volume string) string { return strings.TrimPrefix(volume, parent+"_") }

// IsLeftEmpty reports whether an admin has excluded the volume with this short name.
func IsLeftEmpty(parent string, rules cluster.PreviewSpec, name string) bool {
	return slices.Contains(rules.Empty, name) || slices.Contains(rules.Empty, parent+"_"+name)
}

// AllowedVolumes returns the sorted short names of the volumes that previews may copy.
func AllowedVolumes(parent string, rules cluster.PreviewSpec) []string {
	names := slices.Concat(rules.Volumes, rules.Copy)
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return IsLeftEmpty(parent, rules, name) })
}

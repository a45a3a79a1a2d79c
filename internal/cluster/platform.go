package cluster

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// SupportsPlatform reports whether the node's platform is among the image's. An image without platforms runs
// anywhere, and an empty OS or architecture matches any.
func SupportsPlatform(image []swarm.Platform, node swarm.Platform) bool {
	if len(image) == 0 {
		return true
	}
	return slices.ContainsFunc(image, func(p swarm.Platform) bool {
		return (p.OS == "" || p.OS == node.OS) &&
			(p.Architecture == "" || normalizeArch(p.Architecture) == normalizeArch(node.Architecture))
	})
}

// DescribePlatform returns a platform as the option --platform takes it, such as "linux/amd64".
func DescribePlatform(p swarm.Platform) string { return p.OS + "/" + normalizeArch(p.Architecture) }

// normalizeArch converts uname's name for an architecture to Go's. Nodes and images use either.
func normalizeArch(arch string) string {
	switch arch {
	case "x86_64":
		return "amd64"
	case "aarch64":
		return "arm64"
	}
	return arch
}

package build

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/cluster"
)

// platformName returns a platform of a node, an image or a file as "linux/arm64". Variants do not count, since nodes
// report none.
func platformName(p swarm.Platform) string {
	arch := p.Architecture
	switch {
	case strings.HasPrefix(arch, "armv"):
		arch = "arm"
	case arch == "i686":
		arch = "386"
	}

	return cmp.Or(p.OS, "linux") + "/" + platforms.Normalize(ocispec.Platform{Architecture: arch}).Architecture
}

func platformOf(n swarm.Node) string { return platformName(n.Description.Platform) }

func isReady(n swarm.Node) bool { return n.Status.State == swarm.NodeStateReady }

func nameOf(n swarm.Node) string { return cmp.Or(n.Description.Hostname, n.ID) }

// allowedPlatforms returns the platforms of the nodes that a service's constraints allow, or of all if none does. A
// platform whose nodes are all down is left out, unless all are.
func allowedPlatforms(nodes []swarm.Node, placement *swarm.Placement) []string {
	allowed := keepUnlessNone(nodes, func(n swarm.Node) bool {
		return placement == nil || !slices.ContainsFunc(placement.Constraints, func(text string) bool {
			c, err := cluster.ParseConstraint(text)
			return err == nil && !c.Match(&cluster.Node{Node: n})
		})
	})
	return listPlatforms(keepUnlessNone(allowed, isReady))
}

// listPlatforms returns the platforms of nodes, sorted. A node that has yet to describe itself has none.
func listPlatforms(nodes []swarm.Node) (all []string) {
	for _, n := range nodes {
		if n.Description.Platform.Architecture != "" {
			all = append(all, platformOf(n))
		}
	}

	slices.Sort(all)
	return slices.Compact(all)
}

func keep(nodes []swarm.Node, fits func(swarm.Node) bool) []swarm.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n swarm.Node) bool { return !fits(n) })
}

func keepUnlessNone(nodes []swarm.Node, fits func(swarm.Node) bool) []swarm.Node {
	if kept := keep(nodes, fits); len(kept) > 0 {
		return kept
	}
	return nodes
}

// isLabeled reports whether a node's label makes it a builder, or rules that out.
func isLabeled(n swarm.Node, builds bool) bool {
	value, err := strconv.ParseBool(n.Spec.Labels[cluster.LabelBuilder])
	return err == nil && value == builds
}

// rankBuilders returns the nodes that may build for a platform, the best first. last is the ID of the node that
// built the stack last, and so has its cache.
//
// A builder sees the source, and its result runs everywhere. So a worker builds only if it has the label, or if no
// manager has the platform; not because the managers are down or refuse.
func rankBuilders(nodes []swarm.Node, platform, last string) ([]swarm.Node, error) {
	native := keep(nodes, func(n swarm.Node) bool { return platformOf(n) == platform })
	if len(native) == 0 {
		return nil, fmt.Errorf("no node can build for %s, since the swarm has only %s: "+
			"remove the platform, or add such a node", platform, strings.Join(listPlatforms(nodes), " and "))
	}

	isManager := func(n swarm.Node) bool { return n.Spec.Role == swarm.NodeRoleManager }
	hasManager := slices.ContainsFunc(native, isManager)
	trusted := keep(native, func(n swarm.Node) bool {
		return isLabeled(n, true) || !isLabeled(n, false) && (isManager(n) || !hasManager)
	})

	builders := keep(trusted, isReady)
	if len(builders) == 0 {
		return nil, fmt.Errorf("no node that may build for %s is up: start one, or give another the label %s=true",
			platform, cluster.LabelBuilder)
	}

	slices.SortFunc(builders, func(a, b swarm.Node) int {
		prefer := func(has func(swarm.Node) bool) int {
			return cmp.Compare(strconv.FormatBool(has(b)), strconv.FormatBool(has(a))) // "true" sorts last
		}
		return cmp.Or(
			prefer(func(n swarm.Node) bool { return isLabeled(n, true) }),
			prefer(func(n swarm.Node) bool { return n.ManagerStatus == nil || !n.ManagerStatus.Leader }),
			prefer(func(n swarm.Node) bool { return n.ID == last }),
			cmp.Compare(b.Description.Resources.MemoryBytes, a.Description.Resources.MemoryBytes),
			cmp.Compare(nameOf(a), nameOf(b)),
		)
	})

	return builders, nil
}

package cluster

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// minSafeQuota leaves room for eight tasks on a small server. A quota counts limits, which few tasks use up.
const minSafeQuota = 4 << 30

// SafePolicy returns the policy that limits what a stolen token can do, for the stacks of a pattern.
func SafePolicy(pattern string, nodes []swarm.Node) PolicySpec {
	spec := PolicySpec{
		Stacks:  pattern,
		Default: Amounts{NanoCPUs: 1e9, MemoryBytes: 512 << 20, Pids: 1000},
		Ports:   []string{PolicyNone},
		Egress:  "public",
	}

	// A worker that is down counts, or a reboot would decide whether the stack may run on the managers.
	isManager := func(n swarm.Node) bool { return n.Spec.Role != swarm.NodeRoleWorker }
	workers := slices.DeleteFunc(slices.Clone(nodes), isManager)
	if len(workers) > 0 {
		spec.Constraints, nodes = []string{"node.role==worker"}, workers
	}

	var memory int64
	for _, n := range nodes {
		memory += n.Description.Resources.MemoryBytes
	}
	spec.Total.MemoryBytes = max(memory>>30<<30, minSafeQuota) // in whole GiB
	return spec
}

// PolicyPattern returns the pattern of the stacks that a grant deploys, or "" if no pattern sets them apart from all
// others.
func (g Grant) PolicyPattern() string {
	_, stacks, _ := strings.Cut(string(g), ":")
	switch {
	case stacks == "" || stacks == "*":
		return ""
	case g.Role() == RoleOperator:
		return stacks
	case g.Role() == RolePreviewer && !strings.Contains(stacks, "*"):
		return PreviewStack(stacks, "*")
	}
	return ""
}

// CoversGrant reports whether the policy is for all that a grant deploys. Previews inherit their parent's.
func (s *PolicySpec) CoversGrant(g Grant) bool {
	_, stacks, _ := strings.Cut(string(g), ":")
	return s.Covers(cmp.Or(stacks, "*")) || s.Stacks == g.PolicyPattern()
}

package control

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/order"
)

// CheckFiles returns an error unless the person in ctx may send files for the stack.
func (*Control) CheckFiles(ctx context.Context, stack string) error {
	if stack == "" || len(stack) > maxImageText {
		return invalidArgument("files need a stack, whose name may have %d bytes", maxImageText)
	}
	return roles.Require(ctx, roles.Deploy, stack)
}

// CheckBuild returns an error unless the person in ctx may ask for the build, and reports whether it must be fenced.
func (c *Control) CheckBuild(ctx context.Context, stack string, b *shoalapi.Build) (isFenced bool, err error) {
	who, isFenced := fencedPerson(ctx)
	if !isFenced && c.Replica().Preview(stack) == nil {
		return false, nil
	}
	return true, who.CheckBuild(stack, b)
}

// Builders chooses the platforms and the nodes for the build of a service with these constraints.
func (c *Control) Builders(ctx context.Context, stack string, constraints []string) (*shoalapi.Builders, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}

	if p := policy.ForBuilds(snap, stack); p != nil {
		constraints = slices.Concat(constraints, p.Constraints)
	}

	nodes := slices.Collect(store.List[*cluster.Node](snap))
	out := &shoalapi.Builders{Platforms: allowedPlatforms(nodes, constraints), Nodes: map[string][]shoalapi.Builder{}}
	for _, platform := range listPlatforms(nodes) {
		builders := []shoalapi.Builder{}
		for _, n := range m.chooseBuilders(ctx, snap, stack, platform) {
			builders = append(builders, shoalapi.Builder{ID: n.ID, Name: builderName(n)})
		}
		out.Nodes[platform] = builders
	}

	return out, nil
}

// AllowBuilder checks that the person in ctx may have a node build a service's image, and records that they did.
func (c *Control) AllowBuilder(ctx context.Context, nodeID, stack, service string) error {
	m, _, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return err
	}

	who, isFenced := fencedPerson(ctx)
	return m.Update(ctx, func(tx *store.Tx) error {
		n, err := findRecord(tx.Snapshot, "node", nodeID, nodeName)
		if err != nil {
			return err
		}

		isChosen := func(builder *cluster.Node) bool { return builder.ID == nodeID }
		if isFenced && !slices.ContainsFunc(m.chooseBuilders(ctx, tx.Snapshot, stack, buildPlatformOf(n)), isChosen) {
			return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(
				"node %s is not the builder that the manager has chosen for stack %s: deploy again", nodeName(n), stack))
		}

		audit.Write(tx, who, cluster.Audit{
			Action: "build",
			Object: cluster.KindImage,
			Name:   cluster.StackImageName(stack, service),
			Stack:  stack,
			Detail: "on " + nodeName(n),
		})
		return nil
	})
}

// ConfineBuild returns the egress of a stack's build on a node, "" for any, or an error if the stack's policy rules
// that node out. It binds admins too, and works without a leader.
func (c *Control) ConfineBuild(ctx context.Context, nodeID, stack string) (egress string, err error) {
	_, snap, err := c.ReadSnapshot(AllowStale(ctx, new(atomic.Bool)))
	if err := cmp.Or(err, roles.Require(ctx, roles.Deploy, stack)); err != nil {
		return "", err
	}

	p := policy.ForBuilds(snap, stack)
	if p == nil {
		return "", nil
	}

	n, err := findRecord(snap, "node", nodeID, nodeName)
	if err != nil {
		return "", err
	}
	return p.Egress, checkBuilder(p, n)
}

// checkBuilder returns an error unless the node may build for the stacks of p, which may be nil.
func checkBuilder(p *cluster.PolicySpec, n *cluster.Node) error {
	switch {
	case p == nil:
	case !p.AllowsNode(n):
		return refusal("policy %s allows no build on node %s: use a node that meets %s",
			p.Stacks, builderName(n), strings.Join(p.Constraints, ", "))
	}
	return nil
}

// chooseBuilders returns the nodes that the person in ctx may ask to build for a platform, the best first. An operator
// gets one, so that the label that keeps builds off the managers binds them.
func (m *Manager) chooseBuilders(ctx context.Context, snap *store.Snapshot, stack, platform string) []*cluster.Node {
	p := policy.ForBuilds(snap, stack)
	nodes := slices.Collect(store.List[*cluster.Node](snap))
	nodes = keepNodes(nodes, func(n *cluster.Node) bool { return checkBuilder(p, n) == nil })

	builders := rankBuilders(nodes, platform, m.Leader(), lastBuilder(snap, stack, platform))
	if _, isFenced := fencedPerson(ctx); !isFenced || len(builders) == 0 {
		return builders
	}

	canBegin := func(n *cluster.Node) bool { return n.DiskFull == 0 }
	return keepUnlessNone(builders, canBegin)[:1]
}

// lastBuilder returns the ID of the node that last built an image of the stack for a platform, or "".
func lastBuilder(snap *store.Snapshot, stack, platform string) string {
	last := &cluster.Image{}
	for img := range store.List[*cluster.Image](snap) {
		n, ok := store.Get[*cluster.Node](snap, img.Builder)
		if ok && img.BelongsTo(stack) && buildPlatformOf(n) == platform && img.CreatedAt.After(last.CreatedAt) {
			last = img
		}
	}
	return last.Builder
}

// rankBuilders returns the nodes that are up and may build for a platform, the best first. last is the ID of the node
// that built the stack last, and so has its cache.
//
// A builder sees the source, and its result runs everywhere. So a worker builds only if it has the label, or if no
// manager has the platform; not because the managers are down or refuse.
func rankBuilders(nodes []*cluster.Node, platform, leader, last string) []*cluster.Node {
	native := keepNodes(nodes, func(n *cluster.Node) bool { return buildPlatformOf(n) == platform })
	isManager := func(n *cluster.Node) bool { return n.Spec.Role == swarm.NodeRoleManager }
	hasManager := slices.ContainsFunc(native, isManager)
	builders := keepNodes(native, func(n *cluster.Node) bool {
		return isUp(n) && (hasBuilderLabel(n, true) || !hasBuilderLabel(n, false) && (isManager(n) || !hasManager))
	})

	slices.SortFunc(builders, func(a, b *cluster.Node) int {
		prefer := func(has func(*cluster.Node) bool) int { return order.TrueFirst(has(a), has(b)) }
		return cmp.Or(
			prefer(func(n *cluster.Node) bool { return hasBuilderLabel(n, true) }),
			prefer(func(n *cluster.Node) bool { return n.ID != leader }),
			prefer(func(n *cluster.Node) bool { return n.ID == last }),
			cmp.Compare(b.Description.Resources.MemoryBytes, a.Description.Resources.MemoryBytes),
			cmp.Compare(builderName(a), builderName(b)),
		)
	})

	return builders
}

// hasBuilderLabel reports whether a node's label makes it a builder, or rules that out.
func hasBuilderLabel(n *cluster.Node, builds bool) bool {
	value, err := strconv.ParseBool(n.Spec.Labels[cluster.LabelBuilder])
	return err == nil && value == builds
}

// allowedPlatforms returns the platforms of the nodes that a service's constraints allow, or of all if none does. A
// platform whose nodes are all down is left out, unless all are.
func allowedPlatforms(nodes []*cluster.Node, constraints []string) []string {
	allowed := nodes
	for _, text := range constraints {
		if c, err := cluster.ParseConstraint(text); err == nil {
			allowed = keepNodes(allowed, c.Match)
		}
	}
	if len(allowed) == 0 {
		allowed = nodes
	}

	return listPlatforms(keepUnlessNone(allowed, isUp))
}

// listPlatforms returns the platforms of nodes, sorted. A node that has yet to describe itself has none.
func listPlatforms(nodes []*cluster.Node) (all []string) {
	for _, n := range nodes {
		if n.Description.Platform.Architecture != "" {
			all = append(all, buildPlatformOf(n))
		}
	}

	slices.Sort(all)
	return slices.Compact(all)
}

func buildPlatformOf(n *cluster.Node) string { return cluster.BuildPlatform(n.Description.Platform) }

func builderName(n *cluster.Node) string { return cmp.Or(n.Description.Hostname, n.ID) }

func isUp(n *cluster.Node) bool { return n.Status.State == swarm.NodeStateReady }

func keepNodes(nodes []*cluster.Node, fits func(*cluster.Node) bool) []*cluster.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *cluster.Node) bool { return !fits(n) })
}

func keepUnlessNone(nodes []*cluster.Node, fits func(*cluster.Node) bool) []*cluster.Node {
	if kept := keepNodes(nodes, fits); len(kept) > 0 {
		return kept
	}
	return nodes
}

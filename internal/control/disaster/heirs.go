package disaster

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/order"
	"shoal.dev/shoal/internal/volume/homes"
)

// chooseHeirs returns the machine that replaces each old node, by the node's ID. A machine replaces its namesake. The
// other nodes are spread evenly, those with the most data first.
func chooseHeirs(
	snap *store.Snapshot, plan *cluster.RestorePlan, volumes []*cluster.Volume,
) map[string]*cluster.RestoreMachine {
	sizes, roles := map[string]int64{}, map[string]swarm.NodeRole{}
	for n := range store.List[*cluster.Node](snap) {
		sizes[n.ID], roles[n.ID] = 0, n.Spec.Role
	}
	for i, v := range volumes {
		sizes[v.Home] += plan.Volumes[i].Backup.Size
	}

	var machines []*cluster.RestoreMachine
	room := map[string]int64{}
	for i, m := range plan.Machines {
		machines, room[m.Hostname] = append(machines, &plan.Machines[i]), m.Room
	}
	room[machines[0].Hostname] -= plan.Images.Size * unpackedFactor

	ids := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		nameA, nameB := homes.Hostname(snap, a), homes.Hostname(snap, b)
		_, hasA := room[nameA]
		_, hasB := room[nameB]
		return cmp.Or(order.TrueFirst(hasA, hasB), cmp.Compare(sizes[b], sizes[a]), cmp.Compare(nameA+a, nameB+b))
	})

	heirs := map[string]*cluster.RestoreMachine{}
	for _, id := range ids {
		name := homes.Hostname(snap, id)
		heir := slices.MinFunc(machines, func(a, b *cluster.RestoreMachine) int {
			return cmp.Or(
				order.TrueFirst(a.Hostname == name, b.Hostname == name),
				order.TrueFirst(room[a.Hostname] >= sizes[id], room[b.Hostname] >= sizes[id]),
				len(a.Replaces)-len(b.Replaces),
				order.TrueFirst(a.Role == roles[id], b.Role == roles[id]),
			)
		})

		heirs[id], heir.Replaces = heir, append(heir.Replaces, name)
		room[heir.Hostname] -= sizes[id]
		slices.Sort(heir.Replaces)
	}

	return heirs
}

// passLabels gives each machine the labels of the nodes that it replaces. Where their tasks could still not follow, it
// adds the constraints in the way to [cluster.LabelMeets].
func passLabels(snap *store.Snapshot, plan *cluster.RestorePlan, heirs map[string]*cluster.RestoreMachine) {
	for i := range plan.Machines {
		plan.Machines[i].Labels = map[string]string{}
	}

	nodes := slices.Collect(store.List[*cluster.Node](snap))
	for _, n := range nodes {
		maps.Copy(heirs[n.ID].Labels, n.Spec.Labels)
	}
	for _, m := range plan.Machines {
		delete(m.Labels, cluster.LabelMeets)
		if len(m.Replaces) > 1 { // what one node was spared must not count for all
			delete(m.Labels, cluster.LabelAlert)
			delete(m.Labels, cluster.LabelBuilder)
		}
	}

	pass := func(constraints []string, hasData func(*cluster.Node) bool) {
		suits := cluster.MatchConstraints(constraints)
		hasPlace := slices.ContainsFunc(plan.Machines, func(m cluster.RestoreMachine) bool { return suits(asNode(&m)) })
		for _, n := range nodes {
			if len(constraints) > 0 && suits(n) && (!hasPlace || hasData(n)) {
				addUnmet(heirs[n.ID], constraints)
			}
		}
	}

	if e := snap.Edge(); e != nil {
		pass(e.Spec.Constraints, func(*cluster.Node) bool { return false })
	}

	for svc := range store.List[*cluster.Service](snap) {
		isMounted := func(v *cluster.Volume) bool { return homes.MountsVolume(svc, v) }
		for _, t := range svc.Templates() {
			pass(cmp.Or(t.Placement, &swarm.Placement{}).Constraints, func(n *cluster.Node) bool {
				return slices.ContainsFunc(slices.Collect(snap.VolumesByHome(n.ID)), isMounted)
			})
		}
	}
}

// addUnmet makes the machine meet the constraints, except those on its processor.
func addUnmet(m *cluster.RestoreMachine, constraints []string) {
	for _, expr := range constraints {
		c, err := cluster.ParseConstraint(expr)
		if err == nil && !c.Match(asNode(m)) && !strings.HasPrefix(strings.ToLower(c.Key), "node.platform.") {
			m.Labels[cluster.LabelMeets] = strings.TrimPrefix(m.Labels[cluster.LabelMeets]+","+c.Expression(), ",")
		}
	}
}

func asNode(m *cluster.RestoreMachine) *cluster.Node {
	n := &cluster.Node{}
	n.Description.Hostname, n.Description.Platform = m.Hostname, m.Platform
	n.Spec.Role, n.Spec.Labels = m.Role, m.Labels
	return n
}

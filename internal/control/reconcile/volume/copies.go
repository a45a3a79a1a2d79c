package volume

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// placeCopies chooses the nodes that keep copies. A group's volumes get the same ones, so that one node can recover
// them all. Nothing changes while the home is lost: the copies may be all that is left.
func (b *planBuilder) placeCopies() {
	load := map[string]int{} // copies by node ID
	for _, v := range b.volumes {
		for _, id := range v.CopyOn {
			load[id]++
		}
	}

	ranking := map[string][]string{} // node IDs by volume ID
	for _, v := range b.volumes {
		if v.Settings.Copies+len(v.CopyOn) == 0 || v.Moving != nil || homes.IsLost(b.snap, v) {
			continue
		}

		if ranking[v.ID] == nil {
			g := b.homes.GroupOf(v)
			nodes := b.rankForCopies(g, load)
			for _, member := range g.Volumes {
				ranking[member.ID] = nodes
			}
		}

		nodes := b.chooseCopyNodes(v, ranking[v.ID])
		if slices.Equal(nodes, v.CopyOn) {
			continue
		}

		for _, id := range nodes {
			load[id]++
		}
		b.addGroup("the copies of volume "+v.Name+" change", b.edit(v.ID, func(v *cluster.Volume) { v.CopyOn = nodes }))
	}
}

// chooseCopyNodes returns the best nodes, sorted. Until they all have a complete copy, one elsewhere stays. So does a
// node whose disk has failed, because only its report keeps it from being chosen again.
func (b *planBuilder) chooseCopyNodes(v *cluster.Volume, ranked []string) []string {
	if v.HomeReport().External {
		return nil
	}

	complete := homes.CopyNodes(v)
	nodes := slices.Clone(ranked[:min(len(ranked), v.Settings.Copies)])
	lacking := v.Settings.Copies
	for _, id := range nodes {
		if slices.Contains(complete, id) {
			lacking--
		}
	}

	for _, id := range ranked[len(nodes):] {
		if lacking > 0 && v.Reports[id].DiskFault && slices.Contains(v.CopyOn, id) {
			nodes = append(nodes, id)
		}
	}

	for _, id := range complete {
		if lacking > 0 && !slices.Contains(nodes, id) {
			nodes = append(nodes, id)
			lacking--
		}
	}

	slices.Sort(nodes)
	return nodes
}

// rankForCopies returns the nodes that can keep copies of the group, best first. It prefers, in order, a node that
// could run the tasks, has no disk fault, has copies already, is in another zone, and has few other copies.
func (b *planBuilder) rankForCopies(g *homes.Group, load map[string]int) []string {
	home, _ := b.node(g.Home())
	if homes.CheckVersion(home) != nil {
		return nil
	}

	var nodes []string
	keys := map[string][]int{}
	for n := range store.List[*cluster.Node](b.snap) {
		waitedFor := n.IsStopped() && slices.Contains(g.Volumes[0].CopyOn, n.ID)
		present := n.Status.State == swarm.NodeStateReady || waitedFor
		usable := present && n.Spec.Availability != swarm.NodeAvailabilityDrain
		if n == home || !usable || n.DiskFull > 0 || homes.CheckVersion(n) != nil {
			continue
		}

		var faults, complete, chosen int
		for _, v := range g.Volumes {
			faults += count(v.Reports[n.ID].DiskFault)
			complete += count(slices.Contains(homes.CopyNodes(v), n.ID))
			chosen += count(slices.Contains(v.CopyOn, n.ID))
		}

		sameZone := count(n.Zone() == home.Zone())
		nodes = append(nodes, n.ID)
		keys[n.ID] = []int{count(!g.Suits(n)), count(faults > 0), -complete, -chosen, sameZone, load[n.ID]}
	}

	slices.SortStableFunc(nodes, func(x, y string) int { return slices.Compare(keys[x], keys[y]) })
	return nodes
}

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

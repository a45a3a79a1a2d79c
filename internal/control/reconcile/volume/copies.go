package volume

import (
	"iter"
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

// rankForCopies returns the nodes that can keep copies of the group, best first. It omits those without a copy if none
// of them would be chosen, so that a settled group costs the same in a swarm of any size.
func (b *planBuilder) rankForCopies(g *homes.Group, load map[string]int) []string {
	var holders []string
	wanted := 1
	for _, v := range g.Volumes {
		holders = append(holders, v.CopyOn...)
		wanted = max(wanted, v.Settings.Copies)
	}
	slices.Sort(holders)

	var nodes []*cluster.Node
	for _, id := range slices.Compact(holders) {
		if n, ok := b.node(id); ok {
			nodes = append(nodes, n)
		}
	}

	// A sound node that was chosen before ranks above every node that was not.
	if ranked, sound := b.rankAmong(slices.Values(nodes), g, load); sound >= wanted {
		return ranked
	}

	ranked, _ := b.rankAmong(store.List[*cluster.Node](b.snap), g, load)
	return ranked
}

// rankAmong returns the candidates that can keep copies of the group, best first. It prefers, in order, a node that
// could run the tasks, has no disk fault, has copies already, is not paused, is in another zone, and has few other
// copies. sound is the number of those that meet the first two.
func (b *planBuilder) rankAmong(
	candidates iter.Seq[*cluster.Node],
	g *homes.Group,
	load map[string]int,
) (nodes []string, sound int) {
	home, _ := b.node(g.Home())

	keys := map[string][]int{}
	for n := range candidates {
		waitedFor := n.IsStopped() && slices.Contains(g.Volumes[0].CopyOn, n.ID)
		present := n.Status.State == swarm.NodeStateReady || waitedFor
		usable := present && n.Spec.Availability != swarm.NodeAvailabilityDrain
		if n == home || !usable || n.DiskFull > 0 {
			continue
		}

		var faults, complete, chosen int
		for _, v := range g.Volumes {
			faults += count(v.Reports[n.ID].DiskFault)
			complete += count(slices.Contains(homes.CopyNodes(v), n.ID))
			chosen += count(slices.Contains(v.CopyOn, n.ID))
		}

		suits, sameZone := g.Suits(n), count(n.Zone() == home.Zone())
		sound += count(suits && faults == 0)
		nodes = append(nodes, n.ID)

		// A paused node takes no task in a failover. It keeps the copies that it has, since most pauses are short.
		paused := count(n.Spec.Availability == swarm.NodeAvailabilityPause)
		keys[n.ID] = []int{count(!suits), count(faults > 0), -complete, -chosen, paused, sameZone, load[n.ID]}
	}

	slices.SortStableFunc(nodes, func(x, y string) int { return slices.Compare(keys[x], keys[y]) })
	return nodes, sound
}

func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

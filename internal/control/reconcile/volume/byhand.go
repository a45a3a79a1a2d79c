package volume

import (
	"errors"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// In Swarm, people restore or move a database by filling its volume on another node, and pointing the service's
// constraints there. Only that node can tell whether they have, so a move of [cluster.SourceTarget] asks it.

// beginAdoptions tries the named node for the tasks whose data is on a node that is down. Each task tries once, so that
// it cannot start in the middle of a restore that begins later.
func (b *planBuilder) beginAdoptions() {
	for _, t := range b.homes.Tasks() {
		if t.NodeID != "" || !t.WantsToRun() || t.Ended() {
			continue
		}

		volumes := b.homes.Resolve(t).Volumes
		if len(volumes) == 0 || homes.IsUp(b.snap, volumes[0].Home) {
			continue
		}

		g := b.homes.GroupOf(volumes[0])
		g.Add(t)
		n, last := b.findAdopter(g), volumes[0].LastMove
		if n == nil || g.CheckIdle() != nil || g.CheckTarget(n) != nil {
			continue
		}

		wasAsked := last != nil && last.Source == cluster.SourceTarget && last.To == n.ID
		if !wasAsked || last.Since.Before(t.CreatedAt) {
			b.begin(g, n.ID, cluster.SourceTarget)
		}
	}
}

// findAdopter returns the node whose own volumes may replace those of the group without a user's request, or nil.
func (b *planBuilder) findAdopter(g *homes.Group) *cluster.Node {
	mustStay := func(v *cluster.Volume) bool { return !homes.MayAdopt(b.snap, v) }
	if slices.ContainsFunc(g.Volumes, mustStay) || b.snap.Swarm().IsRestoring() {
		return nil
	}
	return g.FindNamedNode()
}

// checkObstacles returns an error if the target has given up a move that no user has told to use or replace its files.
func (b *planBuilder) checkObstacles(m *move) error {
	hasFailed := slices.ContainsFunc(m.volumes, func(v *cluster.Volume) bool {
		return v.Reports[m.To].Move == m.ID && v.Reports[m.To].MoveErr != ""
	})

	for _, v := range m.volumes {
		if hasFailed && v.Reports[m.To].IsObstructed && (m.Source == cluster.SourceHome || !m.Requested) {
			return errors.New(homes.DescribeObstacle(b.snap, m.To, v.Name))
		}
	}
	return nil
}

// shouldAdopt reports whether a move that constraints have caused has found files on the node that they name.
func (b *planBuilder) shouldAdopt(m *move) bool {
	if m.Source != cluster.SourceHome || m.Requested || b.checkObstacles(m) == nil {
		return false
	}

	g := b.homes.GroupOf(m.volumes[0])
	n := b.findAdopter(g)
	return n != nil && n.ID == m.To
}

// adoptInstead turns a planned move into one that uses the target's files.
func (b *planBuilder) adoptInstead(m *move) {
	id := b.env.NewID()
	b.addGroup("node "+m.To+" has files for volume "+m.volumes[0].Name, b.editAll(m, func(v *cluster.Volume) {
		v.Moving.ID, v.Moving.Source, v.Moving.Step = id, cluster.SourceTarget, cluster.StepCopying
	})...)
}

// deleteRecord deletes an obsolete record, and keeps leftovers from replacing a volume that a user has removed.
func (b *planBuilder) deleteRecord(v *cluster.Volume) {
	changes := []store.Change{store.Delete(v)}
	for _, other := range homes.FindLeftovers(b.snap, v) {
		changes = append(changes, b.edit(other.ID, func(other *cluster.Volume) { other.RemovedOn = v.Home }))
	}
	b.addGroup("volume "+v.Name+" is gone", changes...)
}

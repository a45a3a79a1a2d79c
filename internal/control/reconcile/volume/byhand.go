package volume

import (
	"errors"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// In Swarm, people restore or move a database by filling its volume on another node, and pointing the service's
// constraints there. Only that node can tell whether they have, which it does by refusing a move. Its volume then gets
// a record of its own, which [homes.Map.Resolve] gives to the service's tasks. Both volumes stay as they are.

// askNamedNodes begins a move of [cluster.SourceTarget], which can only fail, for the tasks whose data is on a node
// that is down. Each task asks once, so that it cannot start in the middle of a restore that begins later.
func (b *planBuilder) askNamedNodes() {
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
		svc, _ := store.Get[*cluster.Service](b.snap, t.ServiceID)
		n, last := homes.FindNamedNode(b.snap, svc, volumes[0]), volumes[0].LastMove
		if n == nil || g.CheckIdle() != nil || g.CheckTarget(n) != nil {
			continue
		}

		wasAsked := last != nil && last.Source == cluster.SourceTarget && last.To == n.ID
		if !wasAsked || last.Since.Before(t.CreatedAt) {
			b.begin(g, n.ID, cluster.SourceTarget)
		}
	}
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

// recordTargetsFiles ends a move whose target has files in all volumes of a task whose constraints name that node, and
// records those volumes. It reports whether it has done so, or waits for the target's answers on further volumes.
func (b *planBuilder) recordTargetsFiles(m *move) bool {
	isUnanswered := func(v *cluster.Volume) bool { return v.Reports[m.To].Move != m.ID }
	hasFiles := func(v *cluster.Volume) bool { return !isUnanswered(v) && v.Reports[m.To].IsObstructed }
	if m.Requested || !slices.ContainsFunc(m.volumes, hasFiles) || !homes.IsUp(b.snap, m.To) {
		return false
	}

	for _, t := range b.homes.Tasks() {
		svc, _ := store.Get[*cluster.Service](b.snap, t.ServiceID)
		own := slices.DeleteFunc(slices.Clone(m.volumes), func(v *cluster.Volume) bool {
			return !homes.MountsVolume(svc, v)
		})
		cannotStayBehind := func(v *cluster.Volume) bool {
			n := homes.FindNamedNode(b.snap, svc, v)
			return n == nil || n.ID != m.To || b.homes.At(m.To, v.Name) != nil || (!isUnanswered(v) && !hasFiles(v))
		}
		if !t.WantsToRun() || len(own) == 0 || slices.ContainsFunc(own, cannotStayBehind) {
			continue
		}
		if slices.ContainsFunc(own, isUnanswered) {
			return true
		}

		changes := b.editAll(m, func(v *cluster.Volume) { v.Moving = nil })
		for _, v := range own {
			changes = append(changes, store.Create(&cluster.Volume{
				ID:       b.env.NewID(),
				Name:     v.Name,
				Home:     m.To,
				Epoch:    1,
				Owners:   []string{cluster.DataOwner(&svc.Spec)},
				Settings: v.Settings, // the service's replicas and backups must go on
				Declared: v.Declared,
			}))
		}
		b.addGroup("node "+m.To+" has its own volume "+own[0].Name, changes...)
		return true
	}
	return false
}

// deleteRecord deletes an obsolete record, and keeps leftovers from replacing a volume that a user has removed.
func (b *planBuilder) deleteRecord(v *cluster.Volume) {
	changes := []store.Change{store.Delete(v)}
	for _, other := range homes.FindLeftovers(b.snap, v) {
		changes = append(changes, b.edit(other.ID, func(other *cluster.Volume) { other.RemovedOn = v.Home }))
	}
	b.addGroup("volume "+v.Name+" is gone", changes...)
}

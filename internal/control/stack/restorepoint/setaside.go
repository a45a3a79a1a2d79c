package restorepoint

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/volume/homes"
)

// maxSwapSpread is how far apart the volumes of one failover, or of one restore without a record, may have stopped.
const maxSwapSpread = time.Minute

// setAsideVolume is the data of a volume's earlier epoch, which its node keeps as a plain volume.
type setAsideVolume struct {
	record *cluster.Volume
	cluster.FormerHome
}

func (v setAsideVolume) name() string { return fmt.Sprintf("%s@%d", v.record.Name, v.Epoch) }

func (v setAsideVolume) size() int64 {
	for _, data := range v.record.Reports[v.Node].Aside {
		if data.Epoch == v.Epoch {
			return data.Size
		}
	}
	return 0
}

// summarize says what the data holds.
func (h *History) summarize(v setAsideVolume) string {
	summary := h.describeData(v.SetAside.Revision, v.SetAside.RevisionID, v.SetAside.State) + ", set aside"
	switch v.SetAside.Cause {
	case "":
		return summary
	case cluster.SetAsideByRollback:
		return summary + " by an automatic rollback"
	}
	return fmt.Sprintf("%s by a %s", summary, v.SetAside.Cause)
}

// setAsideEntry holds the volumes that were set aside together, sorted by name. The name of each chooses all.
type setAsideEntry []setAsideVolume

// takes reports whether v, which was set aside after the entry's volumes, belongs to the same event.
func (e setAsideEntry) takes(v setAsideVolume) bool {
	first, next := e[0].SetAside, v.SetAside
	isSameRestore := next.Cause == cluster.SetAsideByRestore && next.RevisionID != ""
	hasVolume := slices.ContainsFunc(e, func(other setAsideVolume) bool { return other.record.ID == v.record.ID })
	isAlike := first.Cause == next.Cause && first.RevisionID == next.RevisionID && first.Before == next.Before
	isNear := !v.StoppedAt.IsZero() && v.StoppedAt.Sub(e[0].StoppedAt) <= maxSwapSpread
	return isAlike && !hasVolume && (isSameRestore || isNear)
}

// listSetAside returns the data that was set aside from a stack's volumes and still exists, oldest first.
func listSetAside(snap *store.Snapshot, stack *cluster.Stack) (entries []setAsideEntry) {
	var all []setAsideVolume
	for v := range store.List[*cluster.Volume](snap) {
		if !slices.Contains(v.Owners, cluster.StackOwner(stack.ID)) {
			continue
		}

		for _, f := range listFormerHomes(v) {
			if _, isMember := snap.Node(f.Node); isMember && !f.HandedOver && homes.KeepsOldData(v, f) {
				all = append(all, completeRecord(snap, stack, setAsideVolume{v, f}))
			}
		}
	}
	slices.SortStableFunc(all, func(a, b setAsideVolume) int {
		return cmp.Or(a.StoppedAt.Compare(b.StoppedAt), cmp.Compare(a.Epoch, b.Epoch))
	})

	for _, v := range all {
		if last := len(entries) - 1; last >= 0 && entries[last].takes(v) {
			entries[last] = append(entries[last], v)
		} else {
			entries = append(entries, setAsideEntry{v})
		}
	}
	for _, e := range entries {
		slices.SortStableFunc(e, func(a, b setAsideVolume) int { return cmp.Compare(a.record.Name, b.record.Name) })
	}
	return entries
}

// listFormerHomes adds to a volume's former homes the data that only its nodes know of, as after the cluster state was
// restored from a backup. Such data has no time.
func listFormerHomes(v *cluster.Volume) []cluster.FormerHome {
	all := slices.Clone(v.Former)
	for _, node := range slices.Sorted(maps.Keys(v.Reports)) {
		for _, data := range v.Reports[node].Aside {
			isListed := func(f cluster.FormerHome) bool { return f.Node == node && f.Epoch == data.Epoch }
			if !slices.ContainsFunc(all, isListed) {
				all = append(all, cluster.FormerHome{Node: node, Epoch: data.Epoch})
			}
		}
	}
	return all
}

// completeRecord returns v with all that is known of its origin, and without a revision that the stack no longer has.
func completeRecord(snap *store.Snapshot, stack *cluster.Stack, v setAsideVolume) setAsideVolume {
	if v.SetAside.Cause == "" {
		v.SetAside = inferRecord(stack, v)
	}
	if v.StoppedAt.IsZero() { // the time lets the volumes that one restore of the swarm has replaced come back together
		v.StoppedAt = snap.Swarm().FindSetAside(v.record.ID, v.Epoch)
	}

	data := &v.SetAside
	data.DataMark = cmp.Or(data.DataMark, cluster.DataMark{At: v.StoppedAt})
	if _, hasRevision := store.Get[*cluster.Config](snap, data.RevisionID); !hasRevision {
		data.Revision, data.RevisionID, data.State, data.Before = 0, "", "", 0
	}
	return v
}

// inferRecord returns the record of data that was set aside without one, as far as other fields tell it.
func inferRecord(stack *cluster.Stack, v setAsideVolume) (data cluster.SetAsideData) {
	for _, o := range stack.Outcomes {
		if slices.Contains(o.SetAside, v.name()) {
			data.Cause, data.Revision, data.RevisionID, data.Before = cluster.SetAsideByRollback, o.Number, o.ID, o.Number+1
			return data
		}
	}

	switch {
	case v.IsUnvisited:
		data.Cause = cluster.SetAsideByRollback
	case v.Lost:
		data.Cause = cluster.SetAsideByFailover
	}
	return data
}

// findLastSetAside returns what --undo selects, or nil.
func (h *History) findLastSetAside() setAsideEntry {
	for _, e := range slices.Backward(h.setAside) {
		// A client that has lost its connection must find the same data again.
		if data := e[0].SetAside; data.Cause != cluster.SetAsideByRestore || !h.isBeingRestored(data.Before) {
			return e
		}
	}
	return nil
}

// newSetAsidePoint returns the restore point of data that was set aside.
func (h *History) newSetAsidePoint(e setAsideEntry, r shoalapi.StackRestore) (*Point, error) {
	p, err := h.newPointOfCode(e[0].SetAside)
	if err != nil {
		return nil, err
	}

	p.Name, p.At = e[0].name(), e[0].StoppedAt
	p.ID = fmt.Sprintf("%s@%d", e[0].record.ID, e[0].Epoch)
	p.notes = slices.Insert(p.notes, 0, fmt.Sprintf("%s is the %s.", p.Name, h.summarize(e[0])))
	for _, v := range e {
		if !homes.IsUp(h.snap, v.Node) && hasChoiceFor(r, v.record) {
			continue
		}

		at := v.StoppedAt
		if v.SetAside.Cause == cluster.SetAsideByRestore { // it has stopped the whole stack, so its volumes fit together
			at = p.At
		}

		p.notes = append(p.notes, describeMoveBack(h.snap, v.record, v.Node)...)
		p.volumes = append(p.volumes, pointVolume{
			name:  v.record.Name,
			id:    v.record.ID,
			node:  v.Node,
			aside: v,
			at:    at,
			size:  v.size(),
		})
	}
	return p, nil
}

// newPointOfCode returns a restore point without volumes, with the code that ran with data that was set aside. If that
// is unknown, the services stay as they are.
func (h *History) newPointOfCode(data cluster.SetAsideData) (*Point, error) {
	revisionID, state, note := data.RevisionID, h.stack.FindState(data.State), ""
	if config, exists := store.Get[*cluster.Config](h.snap, h.stack.LastServed().ID); exists && revisionID == "" {
		revisionID, state = config.ID, new(history.DescribeState(h.snap, h.stack.ID,
			history.ReadRevision(config).Services))
		note = "Shoal has no record of the code that ran with this data. " +
			"The services keep today's code and settings, which may not fit it."
	}
	if data.Cause == cluster.SetAsideByRollback && data.RevisionID != "" {
		note = fmt.Sprintf("Revision %d has failed, and may fail again. If it does, deploy a fix.", data.Revision)
	}

	p, err := newLocalPoint(h.snap, revisionID, state)
	if err != nil {
		return nil, err
	}

	p.Before = cmp.Or(data.Before, h.stack.Latest().Number+1)
	if note != "" {
		p.notes = append(p.notes, note)
	}
	return p, nil
}

// describeUndo returns the plan's note on how to undo a restore, if that will be possible.
func describeUndo(snap *store.Snapshot, stack string) []string {
	if findStack(snap, stack).LastServed().ID == "" {
		return nil
	}
	return []string{"To undo this afterwards: 'shoal stack rollback --with-data --undo " + stack + "'"}
}

// describeMoveBack returns the plan's note on a volume that has left the node with its set-aside data.
func describeMoveBack(snap *store.Snapshot, v *cluster.Volume, node string) []string {
	if v.Home == node {
		return nil
	}

	from := homes.Hostname(snap, v.Home)
	note := fmt.Sprintf("%s moves from %s back to %s, which has that data.", v.Name, from, homes.Hostname(snap, node))
	return []string{note}
}

// maxOldData is how many sets of replaced data a volume may have before only an admin can add another. Each is a full
// copy, which stays until an admin removes it from its node.
const maxOldData = 5

// listOldData names the data that was set aside from a volume, and says what each set holds. The oldest is first.
func listOldData(snap *store.Snapshot, stack string, v *cluster.Volume) (sets []string) {
	h := &History{snap: snap, stack: findStack(snap, stack)}
	h.outcomes = h.stack.Outcomes
	for _, e := range listSetAside(snap, h.stack) {
		for _, old := range e {
			if old.record.ID == v.ID {
				sets = append(sets, fmt.Sprintf("%s (%s)", old.name(), h.summarize(old)))
			}
		}
	}
	return sets
}

// checkRoomForOldData keeps an operator's restores from filling a node's disk. Putting such data back takes as much
// as it leaves.
func checkRoomForOldData(ctx context.Context, snap *store.Snapshot, v *cluster.Volume, move *cluster.VolumeMove) error {
	sets, isAdmin := listOldData(snap, move.Stack, v), roles.Require(ctx, roles.Administer, "") == nil
	if len(sets) < maxOldData || move.Source == cluster.SourceAside || isAdmin {
		return nil
	}

	return apierr.Refusal("volume %s has %d sets of old data already, the limit for an operator:\n  %s\n"+
		"Each set may hold writes that exist nowhere else. Save what you need,\n"+
		"then ask an admin to remove one with 'shoal volume rm' on its node",
		v.Name, len(sets), strings.Join(sets, "\n  "))
}

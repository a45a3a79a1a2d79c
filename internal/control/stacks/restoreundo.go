package stacks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/volume/homes"
)

// describeReplacedData returns what the stack's restore is about to set aside, or nil if it cannot be put back. It adds
// what runs now to the stack's states.
func describeReplacedData(snap *store.Snapshot, stack *cluster.Stack, now time.Time) *cluster.ReplacedData {
	live := findLastServed(stack)
	if live.ID == "" || !snap.HasLevel(cluster.Level7) {
		return nil
	}

	replaced := &cluster.ReplacedData{Revision: live.Number, RevisionID: live.ID, At: now}
	for _, swap := range stack.Rollout.Restore.Volumes {
		v, _ := store.Get[*cluster.Volume](snap, swap.ID) // judgeFetches has found it
		if homes.IsLost(snap, v) {
			continue
		}

		replaced.Volumes = append(replaced.Volumes, cluster.ReplacedVolume{
			ID:       v.ID,
			Node:     v.Home,
			Epoch:    v.Epoch,
			DataMark: cmp.Or(snap.DataMarkOf(v), cluster.DataMark{At: now}),
		})
	}

	replaced.State = recordState(snap, stack)
	return replaced
}

// describeUndo returns the plan's note on how to undo a restore, if that will be possible.
func describeUndo(snap *store.Snapshot, stack string) []string {
	if !snap.HasLevel(cluster.Level7) || findLastServed(loadStack(snap, stack)).ID == "" {
		return nil
	}
	return []string{"To undo this afterwards: 'shoal stack rollback --with-data --undo " + stack + "'"}
}

// findUndoPoint returns the restore point of the data that the stack's latest restore has set aside.
func findUndoPoint(snap *store.Snapshot, stack *cluster.Stack) (*restorePoint, error) {
	replaced := stack.Replaced
	if replaced == nil || len(listSetAside(snap, replaced)) == 0 {
		return nil, refusal("stack %s has no restore to undo, or the data that was set aside has been removed.\n"+
			"'shoal volume ls --swarm' lists such data", stack.ID)
	}

	p, err := newLocalPoint(snap, stack, replaced.RevisionID, replaced.State)
	if err != nil {
		return nil, err
	}

	p.id, p.at = fmt.Sprint("undo-", replaced.At.UnixNano()), replaced.At
	p.origin = fmt.Sprintf("undo of a restore, back to %d", replaced.Revision)
	for _, r := range listSetAside(snap, replaced) {
		v, _ := store.Get[*cluster.Volume](snap, r.ID)
		restored := pointVolume{name: v.Name, id: v.ID, node: r.Node}
		restored.aside, restored.at = r, replaced.At
		for _, data := range v.Reports[r.Node].Aside {
			if data.Epoch == r.Epoch {
				restored.size = data.Size
			}
		}
		p.volumes, p.notes = append(p.volumes, restored), append(p.notes, describeMoveBack(snap, v, r.Node)...)
	}
	return p, nil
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

// listOldData returns the sorted names of the data that restores and failovers have set aside for a volume.
func listOldData(v *cluster.Volume) (names []string) {
	for _, report := range v.Reports {
		for _, data := range report.Aside {
			names = append(names, data.Name)
		}
	}

	slices.Sort(names)
	return names
}

// checkRoomForOldData keeps an operator's restores from filling a node's disk. An undo takes as much as it leaves.
func checkRoomForOldData(ctx context.Context, v *cluster.Volume, move *cluster.VolumeMove) error {
	names := listOldData(v)
	if len(names) < maxOldData || move.Source == cluster.SourceAside || actsAsAdmin(ctx) {
		return nil
	}

	return refusal("volume %s has %d sets of old data already, which is the limit for an operator:\n"+
		"ask an admin to remove %s with 'shoal volume rm' on its node\n"+
		"Each set may hold writes that exist nowhere else, so save what you need first\n"+
		"To list them: shoal volume ls --swarm",
		v.Name, len(names), names[0])
}

// describeOldData returns the plan's note on the data of earlier restores, which still takes room.
func describeOldData(volumes []*cluster.Volume) []string {
	var names []string
	for _, v := range volumes {
		if old := listOldData(v); len(old) > 1 {
			names = append(names, old...)
		}
	}

	if len(names) == 0 {
		return nil
	}
	return []string{"Earlier restores, rollbacks or failovers have left " + text.ListSome(names, maxOldData) +
		", which may hold writes that exist nowhere else. " +
		"Save what you need, then free their room with 'shoal volume rm' on their node."}
}

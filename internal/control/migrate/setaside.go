package migrate

import (
	"iter"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/restorepoint"
)

// recordReplacedData describes in each volume the data that a restore of 0.6.0 has set aside. That version has recorded
// it in the stack, and only for the latest restore.
func recordReplacedData(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(v *cluster.Volume) (isChanged bool) {
		for stack := range store.List[*cluster.Stack](snap) {
			for i, f := range v.Former {
				if data, ok := findReplacedData(stack, v.ID, f); ok && f.SetAside.Cause == "" {
					v.Former[i].SetAside, isChanged = data, true
				}
			}
		}
		return isChanged
	})
}

// forgetReplacedData removes what [recordReplacedData] has copied.
func forgetReplacedData(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(stack *cluster.Stack) bool {
		had := stack.Replaced
		stack.Replaced = nil
		return had != nil
	})
}

// findReplacedData returns what [cluster.Stack.Replaced] says about the data on a former primary node, or false.
func findReplacedData(stack *cluster.Stack, volumeID string, f cluster.FormerHome) (cluster.SetAsideData, bool) {
	replaced := stack.Replaced
	if replaced == nil {
		return cluster.SetAsideData{}, false
	}

	i := slices.IndexFunc(replaced.Volumes, func(r cluster.ReplacedVolume) bool {
		return r.ID == volumeID && r.Node == f.Node && r.Epoch == f.Epoch
	})
	if i < 0 {
		return cluster.SetAsideData{}, false
	}

	// The data has also seen the revisions that failed between its own and the restore.
	before := replaced.Revision + 1
	for _, o := range stack.Outcomes {
		if _, isRestore := restorepoint.FindRestore(o); isRestore && o.Number > replaced.Revision {
			before = o.Number
			break
		}
	}

	return cluster.SetAsideData{
		Cause:      cluster.SetAsideByRestore,
		Revision:   replaced.Revision,
		RevisionID: replaced.RevisionID,
		State:      replaced.State,
		Before:     before,
		DataMark:   replaced.Volumes[i].DataMark,
	}, true
}

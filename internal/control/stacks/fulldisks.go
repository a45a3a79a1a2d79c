package stacks

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/homes"
)

// describeFullDisks returns a sentence for each node that has tasks of the stack and a full disk. A program that fails
// there reports only its exit code, which looks like a bad release.
func describeFullDisks(snap *store.Snapshot, stack string) (lines []string) {
	for n := range store.List[*cluster.Node](snap) {
		if n.DiskFull > 0 && hasTaskOn(snap, stack, n.ID) {
			lines = append(lines, fmt.Sprintf("%s has a full disk, so tasks there may fail or not start. "+
				"Free space before you deploy or roll back: see 'shoal --node %[1]s system df'.",
				homes.Hostname(snap, n.ID)))
		}
	}

	slices.Sort(lines)
	return lines
}

// hasTaskOn reports whether a node has a task of the stack. Ended tasks count, because the disk may have ended them.
func hasTaskOn(snap *store.Snapshot, stack, nodeID string) bool {
	for _, s := range snap.StackServices(stack) {
		for t := range snap.TasksByService(s.ID) {
			if t.NodeID == nodeID {
				return true
			}
		}
	}
	return false
}

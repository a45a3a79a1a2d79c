package stack

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/usage"
	"shoal.dev/shoal/internal/volume/homes"
)

// describeBadDisks returns a sentence for each node that has tasks of the stack and a full or unwritable disk. A
// program there may look healthy while its writes fail, or report only an exit code, which looks like a bad release.
func describeBadDisks(snap *store.Snapshot, reports map[string]*usage.Report, stack string) (lines []string) {
	for n := range store.List[*cluster.Node](snap) {
		if line := describeDisk(snap, n, reports[n.ID]); line != "" && hasTaskOn(snap, stack, n.ID) {
			lines = append(lines, line)
		}
	}

	slices.Sort(lines)
	return lines
}

// describeDisk returns what is wrong with a node's disk and what to do, or "". report may be nil.
func describeDisk(snap *store.Snapshot, n *cluster.Node, report *usage.Report) string {
	switch {
	case report != nil && report.Limits != nil && report.Limits.DiskFault != "":
		fault := report.Limits.DiskFault
		return fmt.Sprintf("%s %s, so tasks there cannot write: %s.",
			homes.Hostname(snap, n.ID), fault.Describe(), fault.Advise())
	case n.DiskFull > 0:
		return fmt.Sprintf("%s has a full disk, so tasks there may fail or not start. "+
			"Free space before you deploy or roll back: see 'shoal --node %[1]s system df'.", homes.Hostname(snap, n.ID))
	}
	return ""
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

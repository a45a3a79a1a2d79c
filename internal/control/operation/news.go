package operation

import (
	"cmp"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// ListCurrent returns a stack's running operations, and those that have not gone well since the last change of a
// service, oldest first. Their clients may be gone, so the stack's status must tell of them.
func ListCurrent(snap *store.Snapshot, stack string) (current []*cluster.Operation) {
	var changedAt uint64 // an index of the log
	for _, s := range snap.StackServices(stack) {
		changedAt = max(changedAt, s.Version.Index)
	}

	for op := range store.List[*cluster.Operation](snap) {
		// The operation's own last step may have been that change.
		isLatest := op.Version.Index > changedAt || (op.Version.Index == changedAt && len(op.DownNodes) > 0)
		if op.Stack == stack && (op.IsRunning() || isLatest) {
			current = append(current, op)
		}
	}

	slices.SortFunc(current, func(a, b *cluster.Operation) int { return cmp.Compare(a.BaseIndex, b.BaseIndex) })
	return current
}

// DescribeTrouble returns what has not gone well in an operation that has ended.
func DescribeTrouble(op *cluster.Operation) string {
	lines := append(slices.Clone(op.Errors), op.Failure)
	if len(op.DownNodes) > 0 {
		lines = append(lines, "tasks may still run on "+text.List(op.DownNodes)+", and stop when their node is back")
	}
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
}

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
// service or leave one unstarted, oldest first. Their clients may be gone, so the stack's status must tell of them.
func ListCurrent(snap *store.Snapshot, stack string) (current []*cluster.Operation) {
	var changedAt uint64 // an index of the log
	for _, s := range snap.StackServices(stack) {
		changedAt = max(changedAt, s.Version.Index)
	}

	for op := range store.List[*cluster.Operation](snap) {
		// The operation's own last step may have been that change.
		isLatest := op.Version.Index > changedAt || (op.Version.Index == changedAt && len(op.DownNodes) > 0)
		if op.Stack != stack {
			continue
		}
		if op.IsRunning() || (isLatest && DescribeFailure(op) != "") || len(ListUnstarted(snap, op)) > 0 {
			current = append(current, op)
		}
	}

	slices.SortFunc(current, func(a, b *cluster.Operation) int { return cmp.Compare(a.BaseIndex, b.BaseIndex) })
	return current
}

// ListUnstarted returns the IDs of the stopped services that a failed operation has not reached, and for which nobody
// has asked anything else since. They are down, and not stopped on purpose.
func ListUnstarted(snap *store.Snapshot, op *cluster.Operation) (ids []string) {
	if op.Failure == "" {
		return nil
	}

	for _, step := range op.Steps()[op.Made:] {
		s, exists := store.Get[*cluster.Service](snap, step.ID)
		if exists && step.Replicas > 0 && s.Version.Index <= op.BaseIndex && !hasLaterOperation(snap, op, s.ID) {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func hasLaterOperation(snap *store.Snapshot, op *cluster.Operation, serviceID string) bool {
	isAbout := func(step cluster.OperationStep) bool { return step.ID == serviceID }
	for other := range store.List[*cluster.Operation](snap) {
		if other.BaseIndex > op.BaseIndex && slices.ContainsFunc(other.Steps(), isAbout) {
			return true
		}
	}
	return false
}

// DescribeFailure returns what has not gone well in an operation that has ended.
func DescribeFailure(op *cluster.Operation) string {
	lines := append(slices.Clone(op.Errors), op.Failure)
	if len(op.DownNodes) > 0 {
		lines = append(lines, "tasks may still run on "+text.List(op.DownNodes)+", and stop when their node is back")
	}
	return strings.Join(slices.DeleteFunc(lines, func(line string) bool { return line == "" }), "\n")
}

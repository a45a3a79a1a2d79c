// Package restorepoint lists the points to which a stack's code and data can go back, chooses one, and plans its
// restore. It only reads. Package stack submits the point's revision, and advances the rollout that swaps the data.
//
// A [History] is a stack's timeline (timeline.go): its revisions, its checkpoints (checkpoints.go), the data that was
// set aside (setaside.go), and its newest backups. A request names an entry, or goes back one step (steps.go). For
// backups, a [BackupSearch] reads the repositories. Either way the result is a [Point], and [Request.PlanVolumes]
// checks its restore as a whole (plan.go, outlook.go, notes.go). See docs/internals/design/rollbacks.md.
package restorepoint

import (
	"cmp"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// findStack returns a stack's record, or an empty one. The caller must not change it.
func findStack(snap *store.Snapshot, name string) *cluster.Stack {
	stack, _ := store.Get[*cluster.Stack](snap, name)
	return cmp.Or(stack, &cluster.Stack{ID: name})
}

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
	"fmt"
	"slices"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
)

// Interpreter tells what a cluster state, which may be a saved one, says about a stack's revisions and services.
type Interpreter interface {
	// ListOutcomes returns an outcome for each revision, oldest first.
	ListOutcomes(snap *store.Snapshot, stack string) []cluster.Outcome
	// DescribeState returns how the services differ from the specs of a revision.
	DescribeState(snap *store.Snapshot, stack string, deployed rollout.Specs) cluster.StackState
	// HasDrifted reports whether a service differs from its revision because a person has changed it.
	HasDrifted(snap *store.Snapshot, stack, service string) bool
}

// findStack returns a stack's record, or an empty one. The caller must not change it.
func findStack(snap *store.Snapshot, name string) *cluster.Stack {
	stack, _ := store.Get[*cluster.Stack](snap, name)
	return cmp.Or(stack, &cluster.Stack{ID: name})
}

// findService returns the service of that name, unless it is another stack's.
func findService(snap *store.Snapshot, stack, name string) (*cluster.Service, bool) {
	s, exists := snap.ServiceByName(name)
	return s, exists && s.Spec.Labels[cluster.LabelStack] == stack
}

// readSpecs returns the specs of a revision. Anybody can give a config the label, so other data has none.
func readSpecs(revision *cluster.Config) rollout.Specs {
	r, _ := cluster.ParseRevision(&revision.Spec)
	return r.Services
}

func addSorted(list []string, values ...string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, values))))
}

func isAmong(names []string) func(string) bool {
	return func(name string) bool { return slices.Contains(names, name) }
}

func invalidArgument(format string, args ...any) error {
	return errdefs.ErrInvalidArgument.WithMessage(fmt.Sprintf(format, args...))
}

func refusal(format string, args ...any) error {
	return errdefs.ErrFailedPrecondition.WithMessage(fmt.Sprintf(format, args...))
}

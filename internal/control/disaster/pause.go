package disaster

import (
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// pauseUpdates returns the changes that pause Git deployments and automatic image updates after a restore to an earlier
// time, and the plan's warnings about them. The release that the user goes back from is still the newest one.
func pauseUpdates(snap *store.Snapshot, plan *cluster.RestorePlan) (changes []store.Change, warnings []string) {
	if plan.At.IsZero() || plan.Drill {
		return nil, nil
	}

	var followed []string
	for stored := range store.List[*cluster.Follow](snap) {
		if stored.PreviewOf == "" {
			f := cluster.ShallowCopy(stored)
			f.IsPaused = true
			changes, followed = append(changes, store.PutSpec(f)), append(followed, f.ID)
		}
	}
	if len(followed) > 0 {
		warnings = append(warnings, fmt.Sprintf("Git deployments of %s are paused. Fix the branch, then: "+
			"shoal stack sync STACK", text.ListSome(followed, namesShown)))
	}

	imageChanges, updated := pauseImageUpdates(snap)
	if len(updated) > 0 {
		warnings = append(warnings, fmt.Sprintf("automatic image updates of %s are paused until you deploy again",
			text.ListSome(updated, namesShown)))
	}

	for stack := range store.List[*cluster.Stack](snap) {
		if stack.IsRollingOut() {
			warnings = append(warnings, fmt.Sprintf("revision %d of stack %s was being rolled out, and continues. "+
				"To leave it out, choose an earlier time", stack.Latest().Number, stack.ID))
		}
	}
	return append(changes, imageChanges...), warnings
}

// pauseImageUpdates also returns the names of the stacks and single services that it pauses.
func pauseImageUpdates(snap *store.Snapshot) (changes []store.Change, names []string) {
	pausedStacks := map[string]bool{}
	for s := range store.List[*cluster.Service](snap) {
		stack, hasStack := store.Get[*cluster.Stack](snap, s.Spec.Labels[cluster.LabelStack])
		switch {
		case !cluster.FollowsTag(&s.Spec):
		case !hasStack:
			paused := cluster.ShallowCopy(s)
			paused.Tag = new(s.TagStatus())
			paused.Tag.IsPaused = true
			changes, names = append(changes, store.PutState(paused)), append(names, s.Spec.Name)
		case !pausedStacks[stack.ID]:
			pausedStacks[stack.ID] = true
			paused := cluster.ShallowCopy(stack)
			paused.PausesImageUpdates = true
			changes, names = append(changes, store.PutSpec(paused)), append(names, stack.ID)
		}
	}

	slices.Sort(names)
	return changes, names
}

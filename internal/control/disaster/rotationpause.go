package disaster

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/lib/text"
)

// PauseForKeyRotation stops all that would deploy new code without any of the replaced keys, because the intruder may
// have set it up: Git deployments with their previews, automatic image updates, and unfinished rollouts.
func PauseForKeyRotation(tx *store.Tx, now time.Time) {
	for _, stored := range listGitDeployments(tx.Snapshot) {
		// The new version of the record also ends a deploy that is under way.
		f := cluster.ShallowCopy(stored)
		f.IsPaused, f.PausedByRotation = true, true
		f.SupersedeAttempts(now)
		tx.Write(store.PutBoth(f))
	}

	updatedStacks, updatedServices := listImageUpdates(tx.Snapshot)
	for _, s := range updatedServices {
		paused := withPausedImageUpdates(s)
		paused.Tag.PausedByRotation = true
		tx.Write(store.PutState(paused))
	}

	for stored := range store.List[*cluster.Stack](tx.Snapshot) {
		hasImageUpdates := slices.Contains(updatedStacks, stored)
		if !hasImageUpdates && !stored.IsRollingOut() {
			continue
		}

		stack := stored.Clone().(*cluster.Stack)
		if hasImageUpdates || bringsImageUpdates(stack) {
			stack.PausesImageUpdates, stack.PausedByRotation = true, true
		}
		if stack.IsRollingOut() {
			stack.Rollout.Author.Accounts = []string{rollout.RotatedAccount}
		}
		tx.Write(store.PutSpec(stack))
	}
}

// bringsImageUpdates reports whether a stack's rollout may yet give automatic image updates to a service. A rollback
// is not stopped, and a stopped rollout may go back to such a spec.
func bringsImageUpdates(stack *cluster.Stack) bool {
	return slices.ContainsFunc(slices.Collect(stack.Specs()), cluster.FollowsTag)
}

// describeRotationPauses returns the lines of a rotation's plan that announce [PauseForKeyRotation].
func describeRotationPauses(snap *store.Snapshot) (lines []string) {
	for _, f := range listGitDeployments(snap) {
		lines = append(lines, describeGitDeployment(f))
	}

	stacks, services := listImageUpdates(snap)
	if names := nameImageUpdates(stacks, services); len(names) > 0 {
		lines = append(lines, "the automatic image updates of "+text.List(names))
	}

	for stack := range store.List[*cluster.Stack](snap) {
		if stack.IsRollingOut() && !stack.Rollout.IsRollback {
			lines = append(lines, fmt.Sprintf("the rollout of revision %d of stack %s, which fails if it has changes "+
				"left to make", stack.Latest().Number, stack.ID))
		}
	}
	return lines
}

// describeGitDeployment names what a user needs to tell their own Git deployment from an intruder's.
func describeGitDeployment(f *cluster.Follow) string {
	line := fmt.Sprintf("the Git deployment of stack %s from %s", f.ID, f.Spec.Source())
	if f.Spec.Unfenced {
		line += " with --unfenced"
	}
	if f.Spec.Previews != "" {
		line += ", and its previews"
	}
	return line + " (set up by " + f.Owner.Name + ")"
}

// listResumeSteps returns how to resume what is paused.
func listResumeSteps(snap *store.Snapshot) (steps []shoalapi.ManualStep) {
	for _, f := range listGitDeployments(snap) {
		if !f.IsPaused {
			continue
		}

		steps = append(steps, shoalapi.ManualStep{
			Action: fmt.Sprintf("Check %s. It is paused. If you do not know it, run 'shoal stack unfollow %s'. "+
				"Otherwise check its commits, and resume it", describeGitDeployment(f), f.ID),
			Command: "shoal stack sync " + f.ID,
		})
	}

	stacks, services := listImageUpdates(snap)
	stacks = slices.DeleteFunc(stacks, func(s *cluster.Stack) bool { return !s.PausesImageUpdates })
	if len(stacks) > 0 {
		steps = append(steps, shoalapi.ManualStep{
			Action:  "Check the image tags of these stacks, and deploy them to resume their automatic image updates",
			Names:   nameImageUpdates(stacks, nil),
			Command: "shoal deploy -f FILE -p STACK",
		})
	}

	services = slices.DeleteFunc(services, func(s *cluster.Service) bool { return !s.TagStatus().IsPaused })
	if len(services) > 0 {
		steps = append(steps, shoalapi.ManualStep{
			Action:  "Check the image tags of these services, and update them to resume their automatic image updates",
			Names:   nameImageUpdates(nil, services),
			Command: "shoal service update --force SERVICE",
		})
	}
	return steps
}

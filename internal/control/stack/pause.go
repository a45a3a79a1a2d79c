package stack

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/control/transition"
)

// pauseUpdates keeps Git and new images from undoing a restore. The caller writes the stack.
func (d draft) pauseUpdates(stack *cluster.Stack) {
	stack.PausesImageUpdates = true

	d.Put(func(tx *store.Tx) {
		old, ok := store.Get[*cluster.Follow](tx.Snapshot, stack.ID)
		if !ok || old.IsPaused {
			return
		}

		// The new version of the record also ends a deploy that is under way.
		f := old.Clone().(*cluster.Follow)
		f.IsPaused = true
		f.SupersedeAttempts(d.Now())
		tx.Write(store.PutBoth(f))
	})
}

// describePause returns the lines of a restore's plan that announce [draft.pauseUpdates].
func describePause(snap *store.Snapshot, stack string, specs rollout.Specs) (lines []string) {
	if _, followsGit := store.Get[*cluster.Follow](snap, stack); followsGit {
		lines = append(lines, "Git deployments pause until you run 'shoal stack sync "+stack+"'. "+
			"Revert a bad commit first, or that deploys it again.")
	}
	for _, spec := range specs {
		if cluster.FollowsTag(&spec) {
			return append(lines, "Automatic image updates pause until the next deploy.")
		}
	}
	return lines
}

// resumeImageUpdates ends a pause of the stack's image updates if the submission is a deploy. A change of
// variables is not about images.
func (d draft) resumeImageUpdates(sub *submission, stack *cluster.Stack) {
	if sub.cause != transition.Deploy {
		return
	}

	stack.PausesImageUpdates, stack.PausedByRotation = false, false
	for _, s := range d.State().StackServices(stack.ID) {
		if s.TagStatus().IsPaused {
			d.EditService(s.ID, func(s *cluster.Service) { s.Tag.IsPaused, s.Tag.PausedByRotation = false, false })
		}
	}
}

// describePauses returns a sentence for each kind of automatic deploy that waits for a user.
func describePauses(snap *store.Snapshot, stack string) (reminders []string) {
	if f, followsGit := store.Get[*cluster.Follow](snap, stack); followsGit {
		if reason := rollout.DescribeGitPause(snap, f); reason != "" {
			reminders = append(reminders, "Git deployments are paused: "+reason+".")
		}
	}

	if hasImageUpdates(snap, stack) {
		if reason := rollout.DescribeImagePause(snap, stack); reason != "" {
			reminders = append(reminders, "Automatic image updates are paused: "+reason+".")
		}
	}
	return reminders
}

func hasImageUpdates(snap *store.Snapshot, stack string) bool {
	return slices.ContainsFunc(snap.StackServices(stack), func(s *cluster.Service) bool {
		return cluster.FollowsTag(&s.Spec)
	})
}

// warnOfMaintenance says that a submission leaves its stack in maintenance.
func (s *submission) warnOfMaintenance(snap *store.Snapshot) {
	if snap.Maintenance(s.stack) != nil && s.cause != transition.Comparison {
		s.report(check.InMaintenance,
			"stack %s stays in maintenance until you run 'shoal stack maintenance --off %[1]s'", s.stack)
	}
}

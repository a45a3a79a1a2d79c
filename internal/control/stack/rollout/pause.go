package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// RotatedAccount replaces the accounts of an unfinished rollout's author in a key rotation. No account can have this
// name, so the rollout stops like one whose author has lost the role.
const RotatedAccount = "(keys rotated)"

// IsPausedByRotation reports whether a key rotation has paused a Git deployment, or that of a preview's parent. Until a
// user resumes it, the swarm does not even contact its Git host, which may be the intruder's and would get new secrets.
func IsPausedByRotation(snap *store.Snapshot, f *cluster.Follow) bool {
	if parent, ok := store.Get[*cluster.Follow](snap, f.PreviewOf); ok {
		f = parent
	}
	return f.IsPaused && f.PausedByRotation
}

// DescribeGitPause returns why a stack does not deploy new commits for now and how to resume, or "".
func DescribeGitPause(snap *store.Snapshot, f *cluster.Follow) string {
	if IsPausedByRotation(snap, f) {
		return "the swarm's keys were replaced; an admin must check the repository, then run 'shoal stack sync " +
			cmp.Or(f.PreviewOf, f.ID) + "'"
	}
	if f.IsPaused {
		return "the stack was restored to an earlier time; fix the branch, then run 'shoal stack sync " + f.ID + "'"
	}

	// `stack sync` and `stack follow` clear the status, and a deploy that has begun goes on.
	if state := f.Status.Tried.State; state == "" || state == cluster.FollowDeploying {
		return ""
	}
	return describeStop(snap, f.ID)
}

// DescribeImagePause returns why a stack does not take new images for now and how to resume, or "".
func DescribeImagePause(snap *store.Snapshot, name string) string {
	if stack, ok := store.Get[*cluster.Stack](snap, name); ok && stack.PausesImageUpdates {
		if stack.PausedByRotation {
			return "the swarm's keys were replaced; the next deploy resumes them"
		}
		return "the stack was restored to an earlier time; the next deploy resumes them"
	}
	return describeStop(snap, name)
}

// ExplainImageUpdates returns the lines of [cluster.Service.ExplainTag], with the reason if updates are paused.
func ExplainImageUpdates(snap *store.Snapshot, s *cluster.Service, now time.Time) []string {
	reason := DescribeImagePause(snap, s.Spec.Labels[cluster.LabelStack])
	switch tag := s.TagStatus(); {
	case tag.IsPaused && tag.PausedByRotation:
		reason = "the swarm's keys were replaced; your next update of the service resumes them"
	case tag.IsPaused:
		reason = "the swarm was restored to an earlier time; your next update of the service resumes them"
	}

	check, _ := cluster.TagCheckOf(&s.Spec) // ExplainTag reports the error
	if reason == "" || check == nil || check.OnlyNotifies {
		return s.ExplainTag(snap.Swarm(), now)
	}

	line := "updates are paused: " + reason
	if newer := s.NewerDigest(); newer != "" {
		line = cluster.ShortDigest(newer) + " is newer, but " + line

		// ExplainTag sees only the service, and would blame an unfinished update.
		s = s.Clone().(*cluster.Service)
		s.Tag.Newer = ""
	}
	return append(s.ExplainTag(snap.Swarm(), now), line)
}

// describeStop names the services that a user has scaled to 0 since their deploy, or returns "". An automatic deploy
// would start them, or run a migration, in the middle of a repair.
func describeStop(snap *store.Snapshot, name string) string {
	var stopped []string
	for _, s := range snap.StackServices(name) {
		if cluster.IsComposeMode(s.Spec.Labels) && IsStoppedByUser(snap, s) {
			stopped = append(stopped, s.Spec.Name)
		}
	}

	if len(stopped) == 0 {
		return ""
	}
	return fmt.Sprintf("a user has stopped %s; run 'shoal compose -p %s start'", text.ListSome(stopped, 3), name)
}

// IsStoppedByUser reports whether a service of a stack has no replicas, although it was deployed with some.
func IsStoppedByUser(snap *store.Snapshot, s *cluster.Service) bool {
	stack := snap.StackOf(s)
	return stack != nil && cluster.IsStopped(&s.Spec) && isDeployedToRun(snap, stack, s.Spec.Name)
}

// isDeployedToRun reports whether no deploy accounts for a service's lack of replicas: it has replicas in the last
// revision that was live, and in all later ones, which may have been applied in part.
func isDeployedToRun(snap *store.Snapshot, stack *cluster.Stack, service string) bool {
	for _, o := range slices.Backward(stack.Outcomes) {
		config, ok := store.Get[*cluster.Config](snap, o.ID)
		if !ok {
			return false
		}

		revision, _ := cluster.ParseRevision(&config.Spec) // an unreadable revision has no services
		count := TaskCount(new(revision.Services[service]))
		isMigration := Specs(revision.Services).Awaited()[service] // a rollback takes its replicas
		if count == nil || *count == 0 || isMigration {
			return false
		}
		if o.WasLive {
			return true
		}
	}
	return false
}

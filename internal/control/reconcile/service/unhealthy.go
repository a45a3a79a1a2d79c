package service

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
)

// A restart policy from a Compose file is about the program's own exits: Compose leaves an unhealthy container running,
// and it recovers when its database is back. Shoal stops that container, unless it
// [cluster.Task.OutlastsBadHealth], and so owes the service another.

// isOwedReplacement reports whether t was stopped for its health check, and is replaced whatever its restart policy.
// A service that has never been healthy gets no such replacement. It may be a seed with the check of a server's image.
func (b *planBuilder) isOwedReplacement(s *slot, t *cluster.Task) bool {
	if !t.WasStoppedAsUnhealthy() || !cluster.IsComposeMode(t.Labels) || t.JobIteration != nil {
		return false
	}

	// In a long outage, the history loses the healthy task. Only this rule lets a slot exceed its policy's limit.
	limit, isLimited := attemptLimit(t)
	hasExceededLimit := isLimited && t.Attempt > limit
	wasHealthy := func(other *cluster.Task) bool { return !other.RunningAt.IsZero() && other.MatchesService(b.svc) }
	return (hasExceededLimit || slices.ContainsFunc(s.tasks, wasHealthy)) && !b.isAwaitedToComplete()
}

// findFirstCountedAttempt returns the Attempt from which the restart policy's limit counts. That is the one after the
// last owed replacement. Attempt itself keeps rising, since it also tells of crash loops and of a lost task history.
func (b *planBuilder) findFirstCountedAttempt(s *slot) (first uint64) {
	for _, t := range s.tasks {
		if t.Attempt < s.current.Attempt && t.MatchesService(b.svc) && b.isOwedReplacement(s, t) {
			first = max(first, t.Attempt+1)
		}
	}
	return first
}

// isAwaitedToComplete reports whether the service is a migration, which may not be safe to run twice.
func (b *planBuilder) isAwaitedToComplete() bool {
	stack := b.snap.StackServices(b.svc.Spec.Labels[cluster.LabelStack])
	return slices.ContainsFunc(stack, func(other *cluster.Service) bool {
		return slices.ContainsFunc(other.Dependencies(), func(d cluster.Dependency) bool {
			return d.MustComplete() && slices.Contains(d.CandidateNames(other.Spec.Labels), b.svc.Spec.Name)
		})
	})
}

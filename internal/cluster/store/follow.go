package store

import (
	"fmt"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// FollowObstacle returns why the swarm has stopped following a stack's repository, or "" if it has not.
func (s *Snapshot) FollowObstacle(f *cluster.Follow, now time.Time) string {
	if parent, ok := Get[*cluster.Follow](s, f.PreviewOf); ok && f.PreviewOf != "" {
		return s.FollowObstacle(parent, now)
	}
	if !s.ownerHas(f, cluster.RoleAdmin, now) && (f.Spec.Unfenced || !s.ownerHas(f, cluster.RoleOperator, now)) {
		return fmt.Sprintf("%s set it up and no longer has the role: repeat 'shoal stack follow'", f.Owner.Name)
	}

	for _, name := range f.Spec.Secrets() {
		if !s.MayFollowWith(name, f.ID, s.ownerHas(f, cluster.RoleAdmin, now)) {
			return fmt.Sprintf("secret %s is not the stack's: repeat 'shoal stack follow'", name)
		}
	}
	return ""
}

// MayFollowWith reports whether a secret exists and may be shown to a stack's Git server. It must be the stack's, or
// for an admin that of no stack.
func (s *Snapshot) MayFollowWith(secretName, stack string, isAdmin bool) bool {
	secret, ok := s.SecretByName(secretName)
	if !ok || secret.VersionOf != "" {
		return false
	}

	_, owner := secret.Subject()
	return owner == stack || owner == "" && isAdmin
}

func (s *Snapshot) ownerHas(f *cluster.Follow, role cluster.Role, now time.Time) bool {
	gives := func(g cluster.Grant) bool { return g.Role() == role && g.Covers(f.ID) }
	for _, name := range f.Owner.Accounts {
		// An account that is younger has only the name of one that was removed, perhaps because it was stolen.
		a, ok := Get[*cluster.Account](s, name)
		if !ok || a.CreatedAt.After(f.UpdatedAt) {
			continue
		}
		if (a.ExpiresAt.IsZero() || now.Before(a.ExpiresAt)) && slices.ContainsFunc(a.Grants, gives) {
			return true
		}
	}
	return len(f.Owner.Accounts) == 0
}

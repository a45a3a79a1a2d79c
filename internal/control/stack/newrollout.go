package stack

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/transition"
)

// newRollout returns a rollout without changes, with the stored flags that follow from the submission's cause.
//
// A return to an earlier revision has no stages, hooks, canaries or automatic rollback: it recovers from a failure,
// and an old migration must not meet newer tables. An image update has stages in any stack, since nobody watches it.
func (s *submission) newRollout(author cluster.Author) *cluster.Rollout {
	isComposeMode := slices.ContainsFunc(s.Services, func(service shoalapi.SubmittedService) bool {
		return cluster.IsComposeMode(service.Spec.Labels)
	})

	isImageUpdate := s.cause == transition.ImageUpdate
	return &cluster.Rollout{
		Author:      author,
		IsStaged:    isImageUpdate || (s.cause.IsDeploy() && isComposeMode),
		IsRollback:  s.cause.GoesBack(),
		FollowsTags: isImageUpdate,
	}
}

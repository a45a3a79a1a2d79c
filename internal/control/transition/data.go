package transition

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// MayHaveUpgradedData reports whether a task of s has started, or may be starting, a program that can leave files which
// the program of the spec earlier cannot read. earlier is nil if the service is new. cannotStart means that the
// service's present template is known to be unable to execute its program.
func MayHaveUpgradedData(snap *store.Snapshot, s *cluster.Service, earlier *swarm.ServiceSpec, cannotStart bool) bool {
	inForce, _ := s.InForce()

	// A revision that this one has superseded may have started the new image, so tasks of any spec count. The search
	// ends in each slot at the last task that ran the old image, which has then read whatever came before.
	hasRunOld := map[string]bool{}
	for _, t := range slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst) {
		ran := inForce.Spec
		ran.TaskTemplate = t.Spec
		switch {
		case hasRunOld[t.SlotClaim()]:
		case !cluster.MayHaveUpgradedData(earlier, &ran):
			hasRunOld[t.SlotClaim()] = !t.RunningAt.IsZero()
		case cannotStart && t.MatchesService(s) && t.RunningAt.IsZero():
		case t.HasStarted() || mayBeStarting(t):
			return true
		}
	}
	return false
}

// mayBeStarting reports whether a task's node was told to start it, and may have done so without a report yet. A restart
// does not count, because it will fare like the task before it.
func mayBeStarting(t *cluster.Task) bool {
	return t.DesiredState == swarm.TaskStateRunning && t.OccupiesNode() && t.Attempt == 0
}

// IsFromDeploy reports whether a service has its template from a deploy or an automatic image update that has not gone
// live. The rollout of that revision may have ended, as after a timeout.
func IsFromDeploy(snap *store.Snapshot, s *cluster.Service) bool {
	stack, ok := store.Get[*cluster.Stack](snap, s.Spec.Labels[cluster.LabelStack])
	if !ok || stack.Rollout == nil || !stack.Rollout.IsStaged {
		return false
	}

	// A restart or a rotation does not make the program another one, so only the image counts.
	return slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.ID == s.ID && c.Spec != nil && cluster.ImageOf(c.Spec) == cluster.ImageOf(&s.Spec)
	})
}

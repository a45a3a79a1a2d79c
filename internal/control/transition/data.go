package transition

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/cluster/template"
)

// mayHaveUpgradedDataInADeploy is [mayHaveUpgradedData] for a service's own failure action. That keeps Docker's
// behavior after an update by hand, and in the older compatibility modes.
func mayHaveUpgradedDataInADeploy(snap *store.Snapshot, s *cluster.Service, r Return) bool {
	return cluster.BehaviorOf(s.Spec.Labels).KeepsNewProgramOnItsData && isFromDeploy(snap, s) &&
		!r.FindNewWrites(snap, s).AllowsReturn()
}

// mayHaveUpgradedData reports whether a failed revision may have left files that the earlier program cannot read.
func mayHaveUpgradedData(snap *store.Snapshot, s *cluster.Service, r Return) bool {
	inForce := s.SpecInForce()
	hasNewTasks := inForce != nil && (r.To == nil || !cluster.SameTemplateButForRestarts(inForce, r.To))
	if !hasNewTasks {
		return false
	}

	// In the older compatibility modes any new template counts, whatever its image and its tasks.
	if !cluster.BehaviorOf(r.Change.Spec.Labels).KeepsNewProgramOnItsData {
		return len(template.WrittenVolumes(inForce)) > 0
	}
	return !r.FindNewWrites(snap, s).AllowsReturn()
}

// isFromDeploy reports whether a service has its template from a deploy or an automatic image update that has not gone
// live. The rollout of that revision may have ended, as after a timeout.
func isFromDeploy(snap *store.Snapshot, s *cluster.Service) bool {
	stack, ok := store.Get[*cluster.Stack](snap, s.Spec.Labels[cluster.LabelStack])
	if !ok || stack.Rollout == nil || !stack.Rollout.IsStaged {
		return false
	}

	// A restart or a rotation does not make the program another one, so only the image counts.
	return slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.ID == s.ID && c.Spec != nil && cluster.ImageOf(c.Spec) == cluster.ImageOf(&s.Spec)
	})
}

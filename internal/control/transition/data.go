package transition

import (
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// mayHaveUpgradedDataInADeploy is [mayHaveUpgradedData] for a service's own failure action. That keeps Docker's
// behavior after an update by hand, and in the older compatibility modes.
func mayHaveUpgradedDataInADeploy(snap *store.Snapshot, s *cluster.Service, r Return) bool {
	return cluster.BehaviorOf(s.Spec.Labels).KeepsNewProgramOnItsData && isFromDeploy(snap, s) && hasStartedNewProgram(snap, s, r)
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
		return len(cluster.WrittenVolumes(inForce)) > 0
	}
	return hasStartedNewProgram(snap, s, r)
}

// hasStartedNewProgram reports whether a task has started, or may be starting, another image than that of r.To on files
// which outlast the task.
func hasStartedNewProgram(snap *store.Snapshot, s *cluster.Service, r Return) bool {
	// A revision that this one has superseded may have started the new image, so tasks of any spec count. The search
	// ends in each slot at the last task that ran the old image, which has then read whatever came before.
	hasRunOld := map[string]bool{}
	for _, t := range slices.SortedFunc(snap.TasksByService(s.ID), status.NewestFirst) {
		ran := *s.SpecInForce()
		ran.TaskTemplate = t.Spec
		switch {
		case hasRunOld[t.SlotClaim()]:
		case !cluster.MayHaveUpgradedData(r.To, &ran):
			hasRunOld[t.SlotClaim()] = !t.RunningAt.IsZero()
		case r.CannotStart && t.MatchesService(s) && t.RunningAt.IsZero():
			// If one task cannot execute its program, neither can the others that are starting with the same spec.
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

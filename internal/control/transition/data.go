package transition

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/datasafety"
)

// waitsForVerdict reports whether a service must pause instead of obeying its own failure action, because the verdict
// on its data is against that, or needs the rollout's write check. The failure action keeps Docker's behavior after
// `service update`, and in the mode swarm.
func waitsForVerdict(snap *store.Snapshot, s *cluster.Service) bool {
	stack := snap.StackOf(s)
	if !cluster.IsComposeMode(s.Spec.Labels) || !isFromDeploy(stack, s) {
		return false
	}

	verdict := datasafety.Judge(snap, datasafety.Case{Stack: stack, Service: s, To: s.PreviousSpec})
	return verdict.KeepsNewProgram || verdict.IsOpen || sharesNewFiles(snap, stack, s)
}

// sharesNewFiles reports whether a rollback would change the files in a seeded volume under another service. Only the
// rollout's undo can take both back.
func sharesNewFiles(snap *store.Snapshot, stack *cluster.Stack, s *cluster.Service) bool {
	services := snap.StackServices(stack.ID)
	return s.PreviousSpec != nil && slices.ContainsFunc(services, func(other *cluster.Service) bool {
		return other.ID != s.ID &&
			datasafety.FindContestedVolume(&s.PreviousSpec.TaskTemplate, &other.Spec.TaskTemplate) != ""
	})
}

// isFromDeploy reports whether a service has its code from a deploy or an automatic image update that has not gone
// live. The rollout of that revision may have ended, as after a timeout. stack may be nil.
func isFromDeploy(stack *cluster.Stack, s *cluster.Service) bool {
	if stack == nil || stack.Rollout == nil || !stack.Rollout.IsStaged {
		return false
	}

	// A restart or a rotation does not make the code another one.
	return slices.ContainsFunc(stack.Rollout.Changes, func(c *cluster.ServiceChange) bool {
		return c.ID == s.ID && c.Spec != nil &&
			cluster.CompareProgram(&c.Spec.TaskTemplate, &s.Spec.TaskTemplate) != cluster.NewCode
	})
}

package transition

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// noteStop sets [cluster.Service.StoppedDuring] on a service that an update stops while its stack is rolling out.
func noteStop(snap *store.Snapshot, s, old *cluster.Service, r Request) {
	if !cluster.IsStopped(&s.Spec) {
		s.StoppedDuring = 0
		return
	}

	// A repeated stop counts too, since the rollout may be about to start the service.
	isStop := !cluster.IsStopped(&old.Spec) || !r.ChangesSpec
	stack := snap.StackOf(s)
	if isStop && stack != nil && stack.IsRollingOut() {
		s.StoppedDuring = stack.Rollout.BaseIndex
	}
}

// retirePrevious makes a service that was stopped during its wait for hooks [cluster.Service.StartsAfterHooks], like
// one that was stopped before. Otherwise its old code would start beside the migration. After a failed hook nothing is
// about to run, so a start brings back what has served until the stop.
func retirePrevious(s, old *cluster.Service) {
	if s.HookWait == nil || s.HookWait.Failed || s.StartsAfterHooks() || !cluster.IsStopped(&old.Spec) {
		return
	}

	s.PreviousSpec = new(*s.PreviousSpec)
	s.PreviousSpec.Mode = old.Spec.Mode
}

// keepsUnstartedSpec reports whether a failed hook pauses a service that was stopped, whatever its failure action. Its
// PreviousSpec lacks what the stack has got since the stop, such as a new password, and the next start would run that
// spec. A rollout knows the right spec, and takes the service back if its compatibility mode lets it.
func keepsUnstartedSpec(snap *store.Snapshot, s *cluster.Service) bool {
	stack := snap.StackOf(s)
	if stack == nil || !s.StartsAfterHooks() || s.HasCheckedImage() {
		return false
	}
	return !stack.IsRollingOut() || cluster.IsComposeMode(s.Spec.Labels)
}

// returnsToUnstartedSpec reports whether an undo gives a service a program that it got while it was stopped.
func returnsToUnstartedSpec(s, old *cluster.Service) bool {
	if !old.StartsAfterHooks() || old.PreviousSpec == nil || !cluster.IsStopped(&s.Spec) {
		return false
	}
	return cluster.CompareProgram(&old.PreviousSpec.TaskTemplate, &s.Spec.TaskTemplate) != cluster.SameProgram
}

package history

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/monitor/status"
)

// ListOutcomes returns an outcome for each of a stack's revisions, oldest first. For a revision of an early release,
// which stored no outcome, it infers one.
func ListOutcomes(snap *store.Snapshot, stack *cluster.Stack) (outcomes []cluster.Outcome) {
	configs := snap.Revisions(stack.ID)
	for i, c := range configs {
		o := cluster.Outcome{Number: cluster.RevisionNumber(&c.Spec), ID: c.ID, State: cluster.RevisionFailed}
		switch k := slices.IndexFunc(stack.Outcomes, func(o cluster.Outcome) bool { return o.ID == c.ID }); {
		case k >= 0:
			o = stack.Outcomes[k]
		case i+1 < len(configs) && !ReadRevision(configs[i+1]).FollowsFailure,
			i+1 == len(configs) && !hasMissed(snap, stack.ID, ReadRevision(c)):
			o.State, o.WasLive = cluster.RevisionLive, true
		}
		outcomes = append(outcomes, o)
	}
	return outcomes
}

// MarkReplaced shows the live revisions as superseded that a later one has changed. The record leaves them live, which
// they are again if all later ones go back.
func MarkReplaced(outcomes []cluster.Outcome) []cluster.Outcome {
	isReplaced := false
	for i, o := range slices.Backward(outcomes) {
		if o.State == cluster.RevisionLive && isReplaced {
			outcomes[i].State = cluster.RevisionSuperseded
		}
		isReplaced = isReplaced || !o.WentBack || len(o.Stayed) > 0 || !o.State.HasEnded()
	}
	return outcomes
}

// hasMissed reports whether a service shows that it has not come to run a revision which a client has applied. The
// failure of a later `service update` does not count.
func hasMissed(snap *store.Snapshot, stack string, r cluster.Revision) bool {
	return slices.ContainsFunc(snap.StackServices(stack), func(s *cluster.Service) bool {
		kept, isPart := r.Services[s.Spec.Name]
		kept.TaskTemplate = s.Spec.TaskTemplate
		if !HasSpecOf(snap, r, &kept) {
			return isPart && transition.IsRollback(s)
		}

		isWaiting := s.KeepsPrevious() && s.UpdateStatus != nil
		return isWaiting || status.HasUpdateState(&s.Service, swarm.UpdateStatePaused) && !RunsSpec(snap, s)
	})
}

// RunsSpec reports whether all tasks of a service run its spec now. An update stays paused after a single crash, also
// if the service has run well ever since.
func RunsSpec(snap *store.Snapshot, s *cluster.Service) bool {
	judged := status.FromRecords(snap, s)
	judged.IgnoreUpdate()

	// Without an exit, a task that has just started counts too: scripts deploy again as soon as they see it.
	at := snap.EntryTime()
	if !slices.ContainsFunc(judged.Tasks, status.HasFailed) {
		at = at.Add(status.MonitorPeriod(&s.Service) + status.DefaultMonitorPeriod)
	}
	return !s.KeepsPrevious() && status.Judge(judged, at, status.Patience{}).State == status.Up
}

// FindRollbackTarget returns the number of the last revision before the latest that was live or about to be, or 0.
// A live revision for a one-off command is undone along with the release before it.
func FindRollbackTarget(outcomes []cluster.Outcome) int {
	if last := len(outcomes) - 1; last > 0 && outcomes[last].IsForCommand && outcomes[last].WasLive {
		if target := FindRollbackTarget(outcomes[:last]); target > 0 {
			return target
		}
	}

	for i := len(outcomes) - 2; i >= 0; i-- {
		if outcomes[i].WasLive || outcomes[i].WasWritten {
			return outcomes[i].Number
		}
	}
	return 0
}

// FindRollback returns the config of the revision with the given number, or for 0 that of the default.
func FindRollback(snap *store.Snapshot, stack string, number int) (*cluster.Config, error) {
	outcomes := ListOutcomes(snap, LoadStack(snap, stack))
	number = cmp.Or(number, FindRollbackTarget(outcomes))

	var numbers []int
	for _, o := range outcomes {
		if config, _ := store.Get[*cluster.Config](snap, o.ID); o.Number == number {
			return config, nil
		}
		numbers = append(numbers, o.Number)
	}

	switch {
	case len(numbers) == 0:
		return nil, apierr.Refusal("stack %s has no revision: revisions are made by deploys", stack)
	case number != 0:
		return nil, apierr.Refusal("stack %s has no revision %d: there are %v", stack, number, numbers)
	case len(numbers) == 1:
		return nil, apierr.Refusal("stack %s has one revision only: there is nothing to go back to", stack)
	}
	return nil, apierr.Refusal("no earlier revision of stack %s went live: deploy again, or choose one with --to",
		stack)
}

// FindCheckpointBase returns the outcome of the revision to which a new checkpoint belongs, or a zero one.
func FindCheckpointBase(snap *store.Snapshot, stack *cluster.Stack) cluster.Outcome {
	served := stack.LastServed()
	if served.ID != "" || len(stack.Outcomes) == 0 {
		return served
	}

	first := stack.Outcomes[0]
	if config, exists := store.Get[*cluster.Config](snap, first.ID); exists && len(ReadRevision(config).Services) == 0 {
		return first // see saveRemovedState
	}
	return cluster.Outcome{}
}

// ImageUpdateOrigin begins the [cluster.Outcome.Origin] of an automatic image update.
const ImageUpdateOrigin = "tag "

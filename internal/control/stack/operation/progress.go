package operation

import (
	"cmp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/monitor/status"
)

// progress says how far the current specs of a stack's services have come. It judges them as a deploy does.
type progress struct {
	State
	*rollout.View
}

func newProgress(state State) progress {
	stack, _ := store.Get[*cluster.Stack](state.Snap, state.Stack)
	return progress{state, rollout.NewView(state.Snap, cmp.Or(stack, &cluster.Stack{ID: state.Stack}), state.Now)}
}

// isDone reports whether the tasks of a service have ended for good, and well.
func (p progress) isDone(s *cluster.Service) bool {
	counts := status.CountTasks(p.Snap, s)
	isIdle := p.Verdict(s.Spec.Name).State == status.Up && counts.RunningTasks == 0
	wantsTasks := counts.DesiredTasks > 0 || cluster.IsJob(&s.Spec)
	return isIdle && wantsTasks && !cluster.Scheduled(&s.Spec) && !intent.OfSleep(s).IsAboutSleep()
}

// meets reports whether a service meets the condition of a dependency. Without a condition, it must be up.
func (p progress) meets(s *cluster.Service, condition string) bool {
	counts := status.CountTasks(p.Snap, s)
	if p.Verdict(s.Spec.Name).State == status.Up {
		return condition != cluster.ServiceCompleted || counts.RunningTasks == 0
	}

	var started uint64
	for _, t := range listCurrentTasks(p.Snap, s) {
		isAlive := t.Status.State == swarm.TaskStateStarting || t.Status.State == swarm.TaskStateRunning
		if isAlive && t.DesiredState == swarm.TaskStateRunning {
			started++
		}
	}
	return condition == cluster.ServiceStarted && started >= counts.DesiredTasks
}

// explain says why a service is not up.
func (p progress) explain(s *cluster.Service) string {
	verdict := p.Verdict(s.Spec.Name)
	cause := cmp.Or(status.DescribeCause(p.Snap, s, p.Now), verdict.Reason, string(verdict.State))
	if hint := status.FindOverlapHint(s.UpdateStatus); verdict.State == status.Failed && !strings.Contains(cause, hint) {
		cause += "\n" + hint
	}
	return p.shorten(s) + ": " + cause
}

// listCurrentTasks returns the replicas that have the service's current template.
func listCurrentTasks(snap *store.Snapshot, s *cluster.Service) []*cluster.Task {
	return status.FromRecords(snap, s).Tasks
}

// hasExited reports whether all tasks of a service have ended, and its restart policy replaces none of them.
func hasExited(snap *store.Snapshot, s *cluster.Service) bool {
	tasks := slices.DeleteFunc(listCurrentTasks(snap, s), func(t *cluster.Task) bool {
		return t.DesiredState == swarm.TaskStateRemove // it was scaled away
	})
	mayRun := func(t *cluster.Task) bool {
		isDone := t.Status.State == swarm.TaskStateComplete && !status.RestartsAlways(&s.Service)
		return t.DesiredState != swarm.TaskStateShutdown && !isDone
	}
	return len(tasks) > 0 && !slices.ContainsFunc(tasks, mayRun) && status.CountTasks(snap, s).RunningTasks == 0
}

// hasFailedStart reports whether a service has had no task since its stop, because its pre_start hook has failed.
func hasFailedStart(s *cluster.Service) bool {
	return s.PreviousSpec != nil && s.StartsAfterHooks() && status.UpdateFailed(&s.Service)
}

package stack

import (
	"context"
	"maps"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/transition"
	"shoal.dev/shoal/internal/lib/apierr"
	"shoal.dev/shoal/internal/lib/text"
)

// checkNewStops refuses to start a service that a user has stopped since the deploy began, as during a long build or
// while the plan waited for an answer. A database would start in the middle of its repair.
func (s *submission) checkNewStops(snap *store.Snapshot) error {
	var stopped []string
	for _, service := range s.Services {
		name := service.Spec.Name
		live, exists := snap.StackService(s.stack, name)
		isNewStop := exists && cluster.IsStopped(&live.Spec) && slices.Contains(s.PlannedRunning, name)
		if isNewStop && !cluster.IsStopped(&service.Spec) {
			stopped = append(stopped, name)
		}
	}
	if len(stopped) == 0 {
		return nil
	}

	advice := "deploy again"
	if s.Commit != nil {
		advice = "run 'shoal stack sync " + s.stack + "'"
	}
	return apierr.Refusal("another command has stopped %s meanwhile, so nothing was changed.\nTo end the stop, %s",
		text.ListSome(stopped, 3), advice)
}

// postponeMigration stops a migration service that a change of variables would run in a stopped stack, where it would
// fail for lack of its database. It then runs when the stack starts, as a hook does. live may be nil.
func (s *submission) postponeMigration(
	ctx context.Context,
	snap *store.Snapshot,
	live *cluster.Service,
	spec *swarm.ServiceSpec,
) {
	if live == nil || spec.Mode.Replicated == nil || cluster.IsStopped(spec) || len(live.Dependencies()) == 0 {
		return
	}

	compared := *cluster.CloneSpec(spec)
	compared.TaskTemplate.ForceUpdate = live.Spec.TaskTemplate.ForceUpdate
	if _, keepsTasks := control.KeepsTasks(ctx, snap, live, compared); keepsTasks {
		return
	}

	spec.Mode = swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(0))}}
	s.report(check.PostponedJob,
		"The stack is stopped, so %s runs at the next 'shoal compose -p %s start'.", spec.Name, s.stack)
}

// checkStoppedMigrations refuses a change of variables that would release new code without its migration service,
// because that stays stopped. The rollout takes a migration without replicas for one that has completed.
func (s *submission) checkStoppedMigrations(snap *store.Snapshot, m driftMerge) error {
	if s.cause != transition.VariableChange {
		return nil
	}

	awaited := m.merged.Awaited()
	var skipped, released string
	for _, name := range slices.Sorted(maps.Keys(m.merged)) {
		own, merged := m.own[name], m.merged[name]
		live, exists := snap.StackService(s.stack, name)
		switch {
		case !exists, merged.Mode.Replicated == nil, cluster.CodeOf(&merged) == cluster.CodeOf(&live.Spec):
		case awaited[name] && cluster.IsStopped(&merged) && !cluster.IsStopped(&own):
			skipped = name
		case !awaited[name] && !cluster.IsStopped(&merged):
			released = name
		}
	}

	if skipped == "" || released == "" {
		return nil
	}
	return apierr.Refusal("%s is stopped, so %s would get new code without its migration:\n"+
		"add --no-deploy and then deploy, which starts the stopped services", skipped, released)
}

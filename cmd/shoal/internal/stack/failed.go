package stack

import (
	"context"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/internal/cluster"
)

// latestHasFailed reports whether a service has not come to run its template of the latest revision. Nobody should roll
// back to such a revision, which would skip its steps or fail again. Trouble from a later update by hand does not
// count.
func latestHasFailed(ctx context.Context, dockerCLI command.Cli, all []revision, now map[string]swarm.Service) (
	failed bool,
	err error,
) {
	var names map[string]string
	for _, s := range now {
		if !isUpdating(&s) && !updateFailed(&s) && !all[len(all)-1].hasCanariesFor(&s) {
			continue
		}

		if names == nil {
			names, err = listNetworkNames(ctx, dockerCLI.Client())
		}
		if err == nil {
			failed, err = hasFailedWithLatest(ctx, dockerCLI, all, &s, names)
		}
		if failed || err != nil {
			return failed, err
		}
	}

	return false, nil
}

// hasFailedWithLatest is [latestHasFailed] for one service.
func hasFailedWithLatest(
	ctx context.Context,
	dockerCLI command.Cli,
	all []revision,
	s *swarm.Service,
	networkNames map[string]string,
) (bool, error) {
	steps, err := fetchSteps(ctx, dockerCLI, s)
	if err != nil {
		return false, err
	}

	var trial canary.Trial
	if err := trial.Refresh(ctx, dockerCLI, s); err != nil {
		return false, err
	}

	hasTemplate := func(r revision) bool { return r.hasTemplateOf(s.Spec, networkNames) }
	hadTemplate := func(r revision) bool {
		return s.PreviousSpec != nil && r.hasTemplateOf(*s.PreviousSpec, networkNames)
	}

	latest := all[len(all)-1]
	switch {
	case steps.Held, trial.IsOpen():
		return hasTemplate(latest), nil
	case lastStep(steps).Failure != "" && (isUpdating(s) || updateFailed(s)):
		return !hasTemplate(latest), nil
	case rolledItselfBack(s):
		return !hasTemplate(latest) && slices.ContainsFunc(all, hasTemplate), nil
	case latest.hasCanariesFor(s) && !hasTemplate(latest) && !hadTemplate(latest):
		// A template that was not promoted is in neither spec. That outlasts the status, which scaling clears.
		return slices.ContainsFunc(all, hasTemplate) || slices.ContainsFunc(all, hadTemplate), nil
	case !hasUpdateState(s, swarm.UpdateStatePaused) || !hasTemplate(latest):
		return false, nil
	case hadTemplate(latest): // a forced update has paused
		return false, nil
	}

	return lacksNewTasks(ctx, dockerCLI.Client(), s)
}

// rolledItselfBack reports whether the service's failure_action has undone its update. Unlike a user's rollback, that
// leaves no previous spec.
func rolledItselfBack(s *swarm.Service) bool {
	return s.PreviousSpec == nil && hasUpdateState(s,
		swarm.UpdateStateRollbackStarted, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}

// hasCanariesFor reports whether the revision asks for canaries of the service.
func (r revision) hasCanariesFor(s *swarm.Service) bool {
	return cluster.WantsCanaries(new(r.Services[s.Spec.Name]))
}

// lacksNewTasks reports whether fewer tasks with the service's template run, or have completed, than it has replicas.
// An update stays paused after a single crash, also if the service has run well ever since.
func lacksNewTasks(ctx context.Context, api client.APIClient, s *swarm.Service) (bool, error) {
	filters := client.Filters{}.Add("service", s.ID).Add("_up-to-date", "true")
	tasks, err := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err != nil {
		return false, err
	}

	good := slices.DeleteFunc(tasks.Items, func(t swarm.Task) bool {
		return t.Status.State != swarm.TaskStateRunning &&
			(t.Status.State != swarm.TaskStateComplete || restartsAlways(s))
	})

	wanted := uint64(1)
	if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
		wanted = *r.Replicas
	}
	return uint64(len(good)) < wanted, nil
}

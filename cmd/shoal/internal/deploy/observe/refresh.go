package observe

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/monitor/status"
)

// serviceView is what a wait knows of a service. Its Steps, the pre_start hooks, are only those of this rollout.
type serviceView struct {
	shoalapi.StackService
	api      swarm.Service // zero until the service exists
	tasks    []swarm.Task  // those with its spec
	canaries canary.Trial
	// outageAge is how long ago the durations of Outage were measured.
	outageAge time.Duration

	lastChange time.Time // before this rollout
	wasStopped bool      // before this rollout
	isPulling  bool      // nodes pull its new image, before any service changes
}

func (s serviceView) is(state status.State) bool { return s.State == string(state) }

// isUp reports whether the rollout is done with the service.
func (s serviceView) isUp() bool {
	return s.is(status.Up) && s.WaitsFor == "" && !s.Steps.Held && !s.canaries.IsOpen() && !s.isPulling
}

// isStopped reports whether the service had no replicas before this rollout, and has none now.
func (s serviceView) isStopped() bool { return s.wasStopped && hasNoReplicas(&s.api.Spec) }

func hasNoReplicas(spec *swarm.ServiceSpec) bool {
	mode := spec.Mode.Replicated
	return mode != nil && mode.Replicas != nil && *mode.Replicas == 0
}

// hasOldTasks reports whether tasks of an earlier spec still run.
func (s serviceView) hasOldTasks() bool {
	return s.api.ServiceStatus != nil && s.api.ServiceStatus.RunningTasks > countRunningTasks(s.tasks)
}

// hasJustLostTasks reports whether no task runs, although the swarm's verdict has counted some.
func (s serviceView) hasJustLostTasks() bool {
	counts := s.api.ServiceStatus
	return s.Verdict != nil && s.Verdict.Running > 0 && counts != nil && counts.RunningTasks == 0
}

// hasRunningTaskSince reports whether a task with the service's spec runs that was created after a time.
func (s serviceView) hasRunningTaskSince(since time.Time) bool {
	return slices.ContainsFunc(s.tasks, func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateRunning && t.CreatedAt.After(since)
	})
}

// refresh waits briefly for a change, and notes the revision's outcome and the stack's services.
func (r *rollout) refresh(ctx context.Context) error {
	current, err := r.watch.Next(ctx)
	if err != nil {
		return err
	}

	stack := current.Stack
	if deployed.FindOutcome(stack, r.submitted.ID).State == cluster.RevisionFailed {
		markUnreached(&stack)
	}

	views := make([]serviceView, len(stack.Services))
	for i, s := range stack.Services {
		if s.Canary != nil { // only the leader knows how they fare
			s.Canary, err = canary.Fetch(ctx, r.cli, s.ID)
			if err != nil {
				return err
			}
		}
		views[i] = r.newView(s, current.Services[s.Name], current.Tasks[s.ID])
		views[i].outageAge = current.Age
		views[i].isPulling = isPulling(stack.Stages, s.Name)
	}
	slices.SortFunc(views, func(a, b serviceView) int { return cmp.Compare(a.Name, b.Name) })

	r.stages, r.checkpoints, r.lastLive = stack.Stages, stack.Checkpoints, stack.RollbackTarget
	r.unmigrated, r.isProtected = stack.Unmigrated, stack.IsProtected
	r.services, r.outcome = views, deployed.FindOutcome(stack, r.submitted.ID)
	return nil
}

// isPulling reports whether the preparation is under way, and includes the service.
func isPulling(stages []shoalapi.Stage, service string) bool {
	return slices.ContainsFunc(stages, func(stage shoalapi.Stage) bool {
		return stage.Name == cluster.StagePreparation && stage.State == "running" && slices.Contains(stage.Services, service)
	})
}

// markUnreached lets the services of the stages that a failure has stopped go on waiting, also those that do not exist.
func markUnreached(stack *shoalapi.Stack) {
	for _, stage := range stack.Stages {
		if stage.State == "done" || stage.Name == cluster.StagePruning {
			continue
		}

		for _, name := range stage.Services {
			i := slices.IndexFunc(stack.Services, func(s shoalapi.StackService) bool { return s.Name == name })
			if i < 0 {
				stack.Services = append(stack.Services, shoalapi.StackService{Name: name})
			} else if stack.Services[i].State == string(status.Up) {
				stack.Services[i].WaitsFor = "another deploy"
			}
		}
	}
}

// newView adds to a service's state what earlier refreshes have seen of its pre_start hooks and canaries.
func (r *rollout) newView(s shoalapi.StackService, api swarm.Service, tasks []swarm.Task) serviceView {
	view := r.findService(s.Name)
	s.Steps.Held = s.Steps.Held && s.State != string(status.Up) // without replicas, its hooks run when it gets some
	s.Steps.Steps = slices.DeleteFunc(slices.Clone(s.Steps.Steps), func(step shoalapi.Step) bool {
		r.seenRunning[step.Task] = r.seenRunning[step.Task] || step.Ended.IsZero()
		return step.SpecVersion <= r.before[s.Name].Version.Index && !r.seenRunning[step.Task]
	})

	view.StackService, view.api, view.tasks = s, api, tasks
	before := r.before[s.Name]
	view.lastChange, view.wasStopped = before.UpdatedAt, hasNoReplicas(&before.Spec)
	view.canaries.Observe(s.Canary, &api)
	return view
}

// findService returns the view of the named service, or a zero one.
func (r Snapshot) findService(name string) serviceView {
	if i := slices.IndexFunc(r.services, func(s serviceView) bool { return s.Name == name }); i >= 0 {
		return r.services[i]
	}
	return serviceView{}
}

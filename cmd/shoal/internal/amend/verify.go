package amend

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// EarlierTasks holds the IDs of the tasks that ran before a change.
//
// docker/cli ends each wait with the monitor period, 5 s by default, in which it verifies that the new tasks stay up.
// A change that starts no task, such as a label or scaling down, has nothing to verify.
type EarlierTasks map[string]bool

// Add notes the running tasks that match the filters. After an error, the wait only takes its usual time.
func (e EarlierTasks) Add(ctx context.Context, api client.APIClient, filters client.Filters) {
	list, _ := api.TaskList(ctx, client.TaskListOptions{Filters: filters.Add("desired-state", "running")})
	for _, t := range list.Items {
		e[t.ID] = t.Status.State == swarm.TaskStateRunning
	}
}

// WaitCli returns a Cli for docker/cli's wait, which verifies only a service that has other tasks than these.
func (e EarlierTasks) WaitCli(cli command.Cli) command.Cli {
	return &Cli{Cli: cli, api: waitClient{cli.Client(), e}}
}

// waitClient shows a service without new tasks as having no monitor period. It must not be used to update a service.
type waitClient struct {
	client.APIClient
	earlier EarlierTasks
}

func (c waitClient) ServiceInspect(
	ctx context.Context,
	id string,
	o client.ServiceInspectOptions,
) (client.ServiceInspectResult, error) {
	found, err := c.APIClient.ServiceInspect(ctx, id, o)
	s := &found.Service
	if err != nil || cluster.IsJob(&s.Spec) || status.IsUpdating(s) {
		return found, err
	}

	filters := make(client.Filters).Add("service", s.ID).Add("_up-to-date", "true")
	tasks, err := c.TaskList(ctx, client.TaskListOptions{Filters: filters})
	if err == nil && c.earlier.areAllOf(s, tasks.Items, time.Now()) {
		s.Spec.UpdateConfig = &swarm.UpdateConfig{Monitor: time.Nanosecond} // 0 would mean the default
	}
	return found, err
}

// areAllOf reports whether earlier tasks fill the service, and no other task starts or stops. tasks are those with the
// service's spec.
func (e EarlierTasks) areAllOf(s *swarm.Service, tasks []swarm.Task, now time.Time) bool {
	hasExits := slices.ContainsFunc(tasks, func(t swarm.Task) bool { return status.HasExited(s, t) })

	var running uint64
	for _, t := range tasks {
		// A service that keeps crashing also has a running task now and then.
		mayCrash := hasExits && now.Sub(t.Status.Timestamp) < status.MonitorPeriod(s)
		switch {
		case cluster.Terminal(t.Status.State):
		case !e[t.ID], t.DesiredState != swarm.TaskStateRunning, mayCrash:
			return false
		default:
			running++
		}
	}

	if mode := s.Spec.Mode.Replicated; mode != nil && mode.Replicas != nil {
		return running == *mode.Replicas
	}

	// With another placement, a global service may be about to get tasks on more nodes.
	return running > 0 && s.PreviousSpec != nil &&
		reflect.DeepEqual(s.PreviousSpec.TaskTemplate.Placement, s.Spec.TaskTemplate.Placement)
}

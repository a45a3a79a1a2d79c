// Package oneoff holds the commands with which a person steps into a running application: `service run` with a
// command, `port-forward` and `debug`.
//
// Each finds a task through the manager, and then talks to that task's node, to which the manager relays.
package oneoff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
)

const (
	// requestTimeout bounds one short request.
	requestTimeout = 10 * time.Second
	// retryInterval is the pause before a failed request is repeated.
	retryInterval = 250 * time.Millisecond
)

// AddCommands adds `debug` and `port-forward` to root, and lets `service run` take a command.
func AddCommands(root *cobra.Command, cli command.Cli) {
	run, _, _ := root.Find([]string{"service", "run"}) // both exist
	inspect, _, _ := root.Find([]string{"service", "inspect"})
	extendRun(run, cli)

	debug, forward := newDebugCommand(cli), newForwardCommand(cli)
	root.AddCommand(debug, forward)

	completeService := func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return inspect.ValidArgsFunction(cmd, args, prefix)
	}
	for _, cmd := range []*cobra.Command{run, debug, forward} {
		cmd.ValidArgsFunction = completeService
	}
}

// target is a running task.
type target struct {
	id        string
	name      string // SERVICE.SLOT
	nodeID    string
	container string
}

// findTargets returns the running tasks that ref names: those of a service, the healthy ones first and then by slot, or
// one by its name or ID. It wakes a sleeping service first, and returns at least one task or an error.
func findTargets(ctx context.Context, cli command.Cli, ref string) ([]target, error) {
	targets, err := findRunningTargets(ctx, cli.Client(), ref)
	stopped, isStopped := errors.AsType[notRunningError](err)
	if !isStopped {
		return targets, err
	}

	found, inspectErr := cli.Client().ServiceInspect(ctx, stopped.service, client.ServiceInspectOptions{})
	if inspectErr != nil || !cluster.MaySleep(&found.Service.Spec) {
		return nil, err
	}
	if err := daemon.WakeIfAsleep(ctx, cli, found.Service.Spec.Labels[cluster.LabelStack]); err != nil {
		return nil, err
	}
	return findRunningTargets(ctx, cli.Client(), ref)
}

// notRunningError means that ref names a service, or one of its tasks, and that nothing of it runs.
type notRunningError struct{ ref, service string }

func (e notRunningError) Error() string {
	return fmt.Sprintf("%s has no running task: see 'shoal service ps %s'", e.ref, e.service)
}

func findRunningTargets(ctx context.Context, api client.APIClient, ref string) ([]target, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	service, tasks, err := listTasks(ctx, api, ref)
	if errdefs.IsNotFound(err) {
		return nil, errdefs.ErrNotFound.WithMessage("no such service or task: " + ref + suggestFullNames(ctx, api, ref))
	}
	if err != nil {
		return nil, err
	}

	slices.SortFunc(tasks, func(a, b swarm.Task) int {
		// "running" sorts before "starting".
		return cmp.Or(cmp.Compare(a.Status.State, b.Status.State), cmp.Compare(a.Slot, b.Slot), cmp.Compare(a.ID, b.ID))
	})

	var targets []target
	for _, t := range tasks {
		// A task that has yet to pass its health check may be the very one to look into.
		status := t.Status.ContainerStatus
		if status == nil || t.Status.State != swarm.TaskStateRunning && t.Status.State != swarm.TaskStateStarting {
			continue
		}

		name := (&cluster.Task{Task: t, ServiceName: service}).Name()
		if side := t.Labels[cluster.LabelSide]; side != "" {
			name = service + "." + side
		}
		targets = append(targets, target{t.ID, name, t.NodeID, status.ContainerID})
	}

	if len(targets) == 0 {
		return nil, notRunningError{ref, service}
	}
	return targets, nil
}

// suggestFullNames returns a further line for an error about ref, if that is a service's name in a Compose file.
func suggestFullNames(ctx context.Context, api client.APIClient, ref string) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list, _ := api.ServiceList(ctx, client.ServiceListOptions{}) // only for a message
	var names []string
	for _, s := range list.Items {
		if s.Spec.Name == s.Spec.Labels[convert.LabelNamespace]+"_"+ref {
			names = append(names, s.Spec.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}

	slices.Sort(names)
	return "\nA stack's services have its name in front: " + strings.Join(names, ", ")
}

// listTasks returns the task that ref names, or the tasks that its service wants to run, and that service's name.
func listTasks(ctx context.Context, api client.APIClient, ref string) (service string, _ []swarm.Task, _ error) {
	found, err := api.ServiceInspect(ctx, ref, client.ServiceInspectOptions{})
	if err == nil {
		filters := client.Filters{}.Add("service", found.Service.ID)
		list, err := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
		isOther := func(t swarm.Task) bool {
			return t.Labels[cluster.LabelSide] != "" || !(&cluster.Task{Task: t}).WantsToRun()
		}
		return found.Service.Spec.Name, slices.DeleteFunc(list.Items, isOther), err
	}
	if !errdefs.IsNotFound(err) {
		return "", nil, err
	}

	task, err := api.TaskInspect(ctx, ref, client.TaskInspectOptions{})
	if err != nil {
		return "", nil, err
	}

	found, err = api.ServiceInspect(ctx, task.Task.ServiceID, client.ServiceInspectOptions{})
	return found.Service.Spec.Name, []swarm.Task{task.Task}, err
}

// findNodeName returns a node's host name, or else its ID.
func findNodeName(ctx context.Context, api client.APIClient, id string) string {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	found, _ := api.NodeInspect(ctx, id, client.NodeInspectOptions{}) // only for a message
	return cmp.Or(found.Node.Description.Hostname, id)
}

// nodeCli is a Cli with another API client.
type nodeCli struct {
	command.Cli
	api client.APIClient
}

func (c nodeCli) Client() client.APIClient { return c.api }

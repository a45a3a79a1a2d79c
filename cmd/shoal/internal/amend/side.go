package amend

import (
	"bytes"
	"context"
	"io"
	"strconv"
	"strings"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// nameSideTasks makes a list of tasks call a side task web.pre-start.1 or web.run.1, and a canary web.canary.4.
// docker/cli would name the first like a task of a global service, and the second like a replica.
func (c *Cli) nameSideTasks(ps *cobra.Command) {
	run := ps.RunE
	ps.RunE = func(cmd *cobra.Command, args []string) error {
		if noResolve, _ := cmd.Flags().GetBool("no-resolve"); !noResolve {
			c.api = sideListClient{c.Client()}
		}
		return run(cmd, args)
	}
}

// sideListClient lists a side task as a replica of the service "ID/KIND", which it resolves to the name "NAME.KIND".
type sideListClient struct{ client.APIClient }

func (c sideListClient) TaskList(ctx context.Context, o client.TaskListOptions) (client.TaskListResult, error) {
	list, err := c.APIClient.TaskList(ctx, o)
	for i, t := range list.Items {
		if side := t.Labels[cluster.LabelSide]; side != "" && t.Slot == 0 {
			kind, number, _ := strings.Cut(side, ".")
			step, _ := strconv.Atoi(number) // a one-off command has none
			list.Items[i].ServiceID += "/" + kind
			list.Items[i].Slot = max(step, 1)
		}
		if t.Labels[cluster.LabelCanaryTask] != "" {
			list.Items[i].ServiceID += "/canary"
		}
	}
	return list, err
}

func (c sideListClient) ServiceInspect(
	ctx context.Context,
	id string,
	o client.ServiceInspectOptions,
) (client.ServiceInspectResult, error) {
	id, kind, isSide := strings.Cut(id, "/")
	found, err := c.APIClient.ServiceInspect(ctx, id, o)
	if isSide {
		found.Service.Spec.Name += "." + kind
	}
	return found, err
}

// nameSideLogs makes `service logs` put a side task's name in front of its lines, where docker/cli has slot 0.
func (c *Cli) nameSideLogs(logs *cobra.Command) {
	run := logs.RunE
	logs.RunE = func(cmd *cobra.Command, args []string) error {
		api := &sideLogClient{APIClient: c.Client(), names: map[string]string{}}
		c.api = api
		c.out = streams.NewOut(sideLogFilter{c.Out(), api})
		c.err = streams.NewOut(sideLogFilter{c.Err(), api})
		return run(cmd, args)
	}
}

// sideLogClient gives each name of a side task a negative slot, for a [sideLogFilter] to replace.
type sideLogClient struct {
	client.APIClient
	names map[string]string // by slot
}

func (c *sideLogClient) TaskInspect(
	ctx context.Context,
	id string,
	o client.TaskInspectOptions,
) (client.TaskInspectResult, error) {
	const firstSlot = -100_000 // all slots have as many digits
	found, err := c.APIClient.TaskInspect(ctx, id, o)
	if side := found.Task.Labels[cluster.LabelSide]; side != "" && found.Task.Slot == 0 {
		found.Task.Slot = firstSlot - len(c.names)
		c.names[strconv.Itoa(found.Task.Slot)] = side
	}
	return found, err
}

// sideLogFilter replaces the slots of a [sideLogClient]. docker/cli writes one line at a time.
type sideLogFilter struct {
	dst   io.Writer
	slots *sideLogClient
}

func (f sideLogFilter) Write(line []byte) (int, error) {
	prefix, _, _ := bytes.Cut(line, []byte("@"))
	renamed := line
	for slot, name := range f.slots.names {
		if bytes.Contains(prefix, []byte("."+slot)) {
			renamed = bytes.Replace(line, []byte(slot), []byte(name), 1)
		}
	}

	if _, err := f.dst.Write(renamed); err != nil {
		return 0, err
	}
	return len(line), nil
}

// ServiceInspect notes what a held service with replicas is doing.
func (c *serviceClient) ServiceInspect(
	ctx context.Context,
	id string,
	o client.ServiceInspectOptions,
) (client.ServiceInspectResult, error) {
	api := c.APIClient
	if len(c.changed) == c.requested { // the wait has begun
		api = waitClient{api, c.earlier}
	}

	found, err := api.ServiceInspect(ctx, id, o)
	c.activity = ""
	if s := &found.Service; s.UpdateStatus != nil && s.Spec.Mode.Replicated != nil {
		_, c.activity, _ = strings.Cut(s.UpdateStatus.Message, "update in progress: ")
	}
	return found, err
}

// TaskList gives the wait for a held service a pending task, in whose progress bar docker/cli shows the activity.
func (c *serviceClient) TaskList(ctx context.Context, o client.TaskListOptions) (client.TaskListResult, error) {
	list, err := c.APIClient.TaskList(ctx, o)
	if c.activity != "" && len(list.Items) == 0 {
		status := swarm.TaskStatus{State: swarm.TaskStatePending, Err: c.activity}
		list.Items = []swarm.Task{{Slot: 1, DesiredState: swarm.TaskStateRunning, Status: status}}
	}
	return list, err
}

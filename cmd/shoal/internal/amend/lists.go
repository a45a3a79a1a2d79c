package amend

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// annotateList makes a list of services or tasks say what Docker's table hides: an update that is paused or has
// canaries, whose image the tasks do not run, and tasks whose state is only the last that their node has reported.
func (c *Cli) annotateList(list *cobra.Command) {
	run := list.RunE
	list.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("quiet") || cmd.Flags().Changed("format") { // for scripts
			return run(cmd, args)
		}

		api := &listClient{APIClient: c.Client(), busy: map[string]bool{}, down: map[string]string{}}
		api.isWide, _ = cmd.Flags().GetBool("no-trunc")
		c.api = api
		err := run(cmd, args)
		warn(c.Cli, api.warnings())
		return err
	}
}

// listClient notes what a command reads. docker/cli inspects each task's node for its name.
type listClient struct {
	client.APIClient
	isWide bool              // --no-trunc is set
	paused []string          // as warnings
	busy   map[string]bool   // the IDs of nodes with a task that is listed as running
	down   map[string]string // names by ID
}

func (c *listClient) ServiceList(ctx context.Context, o client.ServiceListOptions) (client.ServiceListResult, error) {
	list, err := c.APIClient.ServiceList(ctx, o)
	for _, s := range list.Items {
		c.shortenImage(s.Spec.TaskTemplate.ContainerSpec)
		u := s.UpdateStatus
		mayBeOnTrial := u != nil && u.State == swarm.UpdateStateUpdating && cluster.WantsCanaries(&s.Spec)
		isPaused := u != nil && (u.State == swarm.UpdateStatePaused || u.State == swarm.UpdateStateRollbackPaused)
		if mayBeOnTrial || isPaused {
			c.paused = append(c.paused, fmt.Sprintf("service %s: %s", s.Spec.Name, u.Message))
		}
	}
	return list, err
}

func (c *listClient) TaskList(ctx context.Context, o client.TaskListOptions) (client.TaskListResult, error) {
	list, err := c.APIClient.TaskList(ctx, o)
	for _, t := range list.Items {
		c.shortenImage(t.Spec.ContainerSpec)
		if t.Status.State == swarm.TaskStateRunning {
			c.busy[t.NodeID] = true
		}
	}
	return list, err
}

// shortenImage cuts the digest of one of the swarm's images. Docker's table hides a digest only behind a tag.
func (c *listClient) shortenImage(spec *swarm.ContainerSpec) {
	const digits = 12
	if spec == nil || c.isWide || !cluster.IsSwarmImage(spec.Image) {
		return
	}
	if name, hex, _ := strings.Cut(spec.Image, "@sha256:"); len(hex) > digits {
		spec.Image = name + "@" + hex[:digits]
	}
}

func (c *listClient) NodeInspect(
	ctx context.Context,
	id string,
	o client.NodeInspectOptions,
) (client.NodeInspectResult, error) {
	found, err := c.APIClient.NodeInspect(ctx, id, o)
	if n := found.Node; n.Status.State == swarm.NodeStateDown {
		c.down[n.ID] = n.Description.Hostname
	}
	return found, err
}

func (c *listClient) warnings() []string {
	warnings := slices.Compact(slices.Sorted(slices.Values(c.paused)))
	maps.DeleteFunc(c.down, func(id, _ string) bool { return !c.busy[id] })
	if len(c.down) > 0 {
		warnings = append(warnings, `"Running" is only the last report of a node that is down: `+
			strings.Join(slices.Sorted(maps.Values(c.down)), ", "))
	}
	return warnings
}

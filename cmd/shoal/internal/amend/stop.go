package amend

import (
	"context"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// The labels that Docker sets on a task's container.
const (
	labelTaskID      = "com.docker.swarm.task.id"
	labelServiceName = "com.docker.swarm.service.name"
	labelNodeID      = "com.docker.swarm.node.id"
)

// warnOfReplacement makes `stop` say that a replica does not stay stopped, as it would under Compose. Its user may be
// about to copy the files of a database.
func (c *Cli) warnOfReplacement(stop *cobra.Command) {
	run := stop.RunE
	stop.RunE = func(cmd *cobra.Command, args []string) error {
		warnings := make([][]string, len(args))
		for i, name := range args {
			warnings[i] = c.findReplacement(cmd.Context(), name)
		}

		err := run(cmd, args)
		for i, name := range args {
			// A replica that still runs was not stopped, and the daemon's refusal has the same advice.
			if err == nil || len(c.findReplacement(cmd.Context(), name)) == 0 {
				warn(c, warnings[i])
			}
		}
		return err
	}
}

func (c *Cli) findReplacement(ctx context.Context, name string) (warnings []string) {
	found, err := c.Client().ContainerInspect(ctx, name, client.ContainerInspectOptions{})
	if err != nil { // the stop itself reports what is wrong
		return nil
	}
	return describeReplacement(found.Container)
}

// describeReplacement returns a warning if the container is a running replica. Only managers know its restart policy.
func describeReplacement(c container.InspectResponse) (warnings []string) {
	if c.Config == nil || c.State == nil || !c.State.Running {
		return nil
	}

	// The labels alone prove nothing: an image committed from a task passes them on.
	labels := c.Config.Labels
	service := labels[labelServiceName]
	rest, isOfService := strings.CutPrefix(c.Name, "/"+service+".")
	slot, isOfTask := strings.CutSuffix(rest, "."+labels[labelTaskID])
	if !isOfService || !isOfTask {
		return nil
	}

	warning := "service " + service + " may start a new container on the same volumes within seconds"
	if slot == labels[labelNodeID] { // no command stops a global service
		return []string{warning}
	}
	if _, err := strconv.Atoi(slot); err != nil { // a hook or a one-off command
		return nil
	}

	advice := "shoal service scale " + service + "=0"
	if stack := labels[cluster.LabelStack]; stack != "" {
		advice = "shoal compose -p " + stack + " stop " + strings.TrimPrefix(service, stack+"_")
	}
	return []string{warning + ": to keep it stopped, run '" + advice + "'"}
}

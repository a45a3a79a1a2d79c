// Package amend corrects the behavior of some docker/cli commands without reimplementing them. It adjusts their
// flags, or gives them another API client or output stream while they run.
package amend

import (
	"context"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

// defaultHeartbeat is the daemon's default heartbeat period; see internal/control. Docker's is 5s.
const defaultHeartbeat = "2s"

// Cli is the Cli to build docker/cli's commands with.
type Cli struct {
	command.Cli

	// These override the wrapped Cli when they are not nil.
	api client.APIClient
	out *streams.Out
	err *streams.Out
}

// NewCli wraps c.
func NewCli(c command.Cli) *Cli { return &Cli{Cli: c} }

// Client returns the API client for the running command.
func (c *Cli) Client() client.APIClient {
	if c.api != nil {
		return c.api
	}
	return c.Cli.Client()
}

// Out returns the standard output stream for the running command.
func (c *Cli) Out() *streams.Out {
	if c.out != nil {
		return c.out
	}
	return c.Cli.Out()
}

// Err returns the standard error stream for the running command.
func (c *Cli) Err() *streams.Out {
	if c.err != nil {
		return c.err
	}
	return c.Cli.Err()
}

// Wrap applies the corrections to the commands under root.
func (c *Cli) Wrap(root *cobra.Command) {
	for _, group := range root.Commands() {
		if group.Name() == "stop" {
			c.warnOfReplacement(group)
		}

		for _, cmd := range group.Commands() {
			switch group.Name() + " " + cmd.Name() {
			case "container stop":
				c.warnOfReplacement(cmd)
			case "service create", "service scale", "service rollback":
				c.wrapServiceChange(cmd)
			case "service update":
				c.wrapServiceChange(cmd)
				c.checkRemovals(cmd)
			case "node ps":
				c.nameSideTasks(cmd)
				c.listTasksOnce(cmd)
				c.annotateList(cmd)
			case "service ps", "stack ps":
				c.nameSideTasks(cmd)
				c.annotateList(cmd)
			case "service ls", "stack services":
				c.addVerdicts(cmd, markServices)
				c.annotateList(cmd)
			case "stack ls":
				c.addVerdicts(cmd, markStacks)
				c.annotateList(cmd)
			case "service logs":
				c.nameSideLogs(cmd)

			case "system df":
				c.explainDisk(cmd)
			case "swarm init":
				c.sendEncryptFlag(cmd)
				fallthrough
			case "swarm update":
				cmd.Flags().Lookup("dispatcher-heartbeat").DefValue = defaultHeartbeat
			}
		}
	}
}

// listTasksOnce removes the duplicates from `node ps`, whose request for each node includes all nodes before it.
func (c *Cli) listTasksOnce(ps *cobra.Command) {
	run := ps.RunE
	ps.RunE = func(cmd *cobra.Command, args []string) error {
		c.api = uniqueTaskClient{c.Client(), map[string]bool{}}
		return run(cmd, args)
	}
}

// uniqueTaskClient omits the tasks that it has listed before.
type uniqueTaskClient struct {
	client.APIClient
	seen map[string]bool
}

func (c uniqueTaskClient) TaskList(ctx context.Context, o client.TaskListOptions) (client.TaskListResult, error) {
	list, err := c.APIClient.TaskList(ctx, o)
	list.Items = slices.DeleteFunc(list.Items, func(t swarm.Task) bool { return c.seen[t.ID] })
	for _, t := range list.Items {
		c.seen[t.ID] = true
	}
	return list, err
}

// Package stack implements `stack deploy`, adds history, rollback, diff and logs, and --wait for deploy and rm.
//
// It defines stack revisions and when a stack has converged. A revision is stored as an ordinary config, so it is
// replicated to every manager and removed by any client's `stack rm`. Converting a Compose file to services is left
// to package compose, and rolling out changes to the daemon.
package stack

import (
	"context"
	"fmt"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// defaultTimeout is the default limit of --wait. It leaves time to pull images.
const defaultTimeout = 5 * time.Minute

// AddCommands extends `stack` under root.
func AddCommands(root *cobra.Command, cli *dryrun.Cli) {
	for _, c := range root.Commands() {
		if c.Name() != "stack" {
			continue
		}

		for _, sub := range c.Commands() {
			switch sub.Name() {
			case "config":
				replaceConfig(sub, cli)
			case "deploy":
				replaceDeploy(sub, cli)
				addDeployWait(sub, cli)
			case "rm":
				finishRemove(sub, cli)
				addRemoveWait(sub, cli)
			}
		}

		c.AddCommand(newHistoryCommand(cli), newRollbackCommand(cli), newDiffCommand(cli), newLogsCommand(cli))
	}
}

// finishRemove makes `stack rm` go on after an interrupt.
func finishRemove(rm *cobra.Command, cli command.Cli) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		outer := cmd.Context()
		defer cmd.SetContext(outer)

		return daemon.Finish(outer, cli, func(ctx context.Context) error {
			cmd.SetContext(ctx)
			return run(cmd, args)
		})
	}
}

// stackFilter returns a filter that matches the objects of a stack.
func stackFilter(name string) client.Filters {
	return make(client.Filters).Add("label", convert.LabelNamespace+"="+name)
}

// listServices returns the stack's services with their status, by name.
func listServices(ctx context.Context, api client.APIClient, stack string) (map[string]swarm.Service, error) {
	list, err := api.ServiceList(ctx, client.ServiceListOptions{Filters: stackFilter(stack), Status: true})
	if err != nil {
		return nil, err
	}

	out := map[string]swarm.Service{}
	for _, s := range list.Items {
		out[s.Spec.Name] = s
	}

	return out, nil
}

func errEmptyStack(stack string) error { return fmt.Errorf("nothing found in stack: %s", stack) }

// managerCommand gives c the settings of docker/cli's other stack commands and returns it.
func managerCommand(c *cobra.Command) *cobra.Command {
	c.Annotations = daemon.ManagerAnnotations()
	c.DisableFlagsInUseLine = true
	return c
}

// poll calls done at every interval until it returns true or an error, or ctx is canceled.
func poll(ctx context.Context, interval time.Duration, done func() (bool, error)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}

			return err
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// pollInterval is how often `stack rm --wait` looks for what is left.
const pollInterval = 100 * time.Millisecond

// addRemoveWait adds --wait to `stack rm`. It also replaces docker/cli's --detach=false, which returns before the
// tasks have stopped.
func addRemoveWait(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	addWaitFlags(rm, false, "Wait until the stack's tasks have stopped and its networks are gone")
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		detach, err := cmd.Flags().GetBool("detach")
		if err != nil {
			return err
		}
		if detach && !isSet(cmd.Flags(), "wait") || cli.InDryRun() {
			return run(cmd, args)
		}

		if timeoutOf(cmd.Flags()) <= 0 {
			return errNoTimeout
		}
		if err := cmd.Flags().Set("detach", "true"); err != nil { // turns off docker/cli's own wait
			return err
		}

		timeout := timeoutOf(cmd.Flags())
		ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("timed out after %s", timeout))
		defer cancel()

		// Tasks outlive their service, so collect the service IDs before removing the stack.
		var ids []string
		for _, stack := range args {
			services, err := deployed.Services(ctx, cli.Client(), stack)
			if err != nil {
				return err
			}

			for _, s := range services {
				ids = append(ids, s.ID)
			}
		}

		if err := run(cmd, args); err != nil {
			return err
		}

		var left string
		var down []string
		err = daemon.Poll(ctx, pollInterval, func() (bool, error) {
			left, down, err = findLeftover(ctx, cli.Client(), args, ids)
			return left == "", err
		})
		if err != nil && left != "" {
			return fmt.Errorf("%s: %w", left, err)
		}

		if err == nil && len(down) > 0 {
			fmt.Fprintf(cli.Err(), "WARNING: did not wait for tasks on nodes that are down; "+
				"they will stop when their node is back: %s\n", strings.Join(down, ", "))
		}

		return err
	}
}

// hideRevisionConfigs keeps `stack rm` from listing the configs that hold the stack's history. No user has made them.
func hideRevisionConfigs(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		restore := cli.RedirectOut(revisionFilter{cli.Out()})
		defer restore()
		return run(cmd, args)
	}
}

var revisionRemoval = regexp.MustCompile(`\ARemoving config \S+\.revision\.\d+\n\z`)

// revisionFilter drops docker/cli's line about a revision's config, which comes as one write.
type revisionFilter struct{ w io.Writer }

func (f revisionFilter) Write(line []byte) (int, error) {
	if revisionRemoval.Match(line) {
		return len(line), nil
	}
	return f.w.Write(line)
}

// removeWholly calls remove, and again if a rollout has created a service after that had listed them. The first call
// ends the rollout.
func removeWholly(ctx context.Context, api client.APIClient, stacks []string, remove func([]string) error) error {
	seen := map[string]bool{}
	look := func() (withServices []string, hasNew bool) {
		for _, stack := range stacks {
			services, _ := deployed.Services(ctx, api, stack) // remove reports why they cannot be listed
			for _, s := range services {
				withServices, hasNew = append(withServices, stack), hasNew || !seen[s.ID]
				seen[s.ID] = true
			}
		}
		return slices.Compact(withServices), hasNew
	}

	look()
	err := remove(stacks)
	left, hasNew := look()
	switch {
	case !hasNew:
		return err
	case len(left) < len(stacks): // err may be about another stack
		return errors.Join(err, remove(left))
	}
	return remove(left)
}

// findLeftover describes a task or network that remains of the removed stacks, or returns "" if there is none. Tasks
// on down nodes do not count, because their state is never updated; those nodes are returned in down.
func findLeftover(
	ctx context.Context,
	api client.APIClient,
	stacks, serviceIDs []string,
) (left string, down []string, err error) {
	tasks, err := api.TaskList(ctx, client.TaskListOptions{})
	if err != nil {
		return "", nil, err
	}

	nodes, err := api.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return "", nil, err
	}

	for _, t := range tasks.Items {
		if !slices.Contains(serviceIDs, t.ServiceID) || cluster.Terminal(t.Status.State) {
			continue
		}

		i := slices.IndexFunc(nodes.Items, func(n swarm.Node) bool { return n.ID == t.NodeID })
		if i < 0 || nodes.Items[i].Status.State != swarm.NodeStateDown {
			return fmt.Sprintf("task %s is %s", t.ID, t.Status.State), nil, nil
		}

		if name := nodes.Items[i].Description.Hostname; !slices.Contains(down, name) {
			down = append(down, name)
		}
	}

	for _, stack := range stacks {
		networks, err := api.NetworkList(ctx, client.NetworkListOptions{Filters: deployed.Filter(stack)})
		if err != nil {
			return "", nil, err
		}

		for _, n := range networks.Items {
			return fmt.Sprintf("network %s still exists", n.Name), nil, nil
		}
	}

	return "", down, nil
}

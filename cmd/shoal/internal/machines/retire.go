package machines

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/internal/retire"
	"shoal.dev/shoal/cmd/internal/setup"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/timespec"
)

// retirement holds the options and state of one `shoal node retire`.
type retirement struct {
	cli     command.Cli
	timeout time.Duration
	force   bool

	swarm *swarmView
	node  swarm.Node
}

func newRetireCommand(dockerCLI command.Cli) *cobra.Command {
	r := &retirement{cli: dockerCLI}
	cmd := &cobra.Command{
		Use:   "retire [OPTIONS] NODE",
		Short: "Move a node's tasks away and remove the node from the swarm",
		Long: `Remove a node from the swarm safely. Shoal drains the node, waits until its
tasks run elsewhere, demotes the node if it is a manager, makes it leave the
swarm, and removes it from the node list.

Tasks with volume affinity (--data follow) take their volumes with them. Other
volumes, standalone containers and Shoal itself stay on the machine. If the
command is interrupted, run it again to continue.`,
		Args:                  cli.ExactArgs(1),
		RunE:                  func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) },
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().Var(timespec.NewFlag(&r.timeout, 5*time.Minute), "timeout",
		"Maximum time to wait for the tasks to move")
	cmd.Flags().BoolVarP(&r.force, "force", "f", false, "Do not wait for tasks to run elsewhere; leave data behind")
	return cmd
}

func (r *retirement) run(ctx context.Context, ref string) error {
	if err := checkTimeout(r.timeout); err != nil {
		return err
	}
	if err := r.findNode(ctx, ref); err != nil {
		return err
	}
	if !r.force {
		if err := volume.CheckStranded(ctx, r.cli, r.node.ID); err != nil {
			return new(progress).explain(ctx, errorOn(nodeName(r.node), err), nothingChanged)
		}
	}

	steps, err := r.steps(ctx)
	if err != nil {
		return err
	}
	if dryrun.IsActive(r.cli) {
		return r.preview(ctx, steps)
	}

	var p progress
	for _, s := range steps {
		p.pending = append(p.pending, s.Name)
	}

	warnOfLosses := watchForLosses(ctx, r.swarm.api)
	out, name := r.cli.Out(), nodeName(r.node)
	for i, s := range steps {
		fmt.Fprintf(out, "[%d/%d] %s\n", i+1, len(steps), s.Name)
		err := s.Do(ctx)
		if err == nil && s.Name == retire.MoveTasks && !r.force {
			err = volume.CheckVacated(ctx, r.cli, r.node.ID)
		}
		if err != nil {
			next := runAgain
			if slices.Contains(p.pending, retire.Leave) {
				next += "\nTo keep the node, run: shoal node update --availability active " + name
			}

			return p.explain(ctx, errorOn(name, err), next)
		}

		p.advance()
	}

	fmt.Fprintf(out, "Retired %s. Its volumes stay on the machine.\n", name)
	if left := len(r.swarm.managers()) - 1; isManager(r.node) {
		fmt.Fprintf(out, "The swarm has %s. %s\n", text.Count(left, "manager"), describeTolerance(left))
		others := slices.DeleteFunc(r.swarm.managers(), func(n swarm.Node) bool { return n.ID == r.node.ID })
		warnOfAbsent(r.cli.Err(), others)
	}

	warnOfLosses(r.cli.Err())
	return nil
}

func (r *retirement) steps(ctx context.Context) ([]retire.Step, error) {
	api := r.swarm.api
	plan := retire.Retirement{
		API:      api,
		DialNode: func(id string) (*client.Client, error) { return daemon.NewClient(api, shoalapi.HeaderNode, id) },
		Node:     r.node,
		Timeout:  r.timeout,
		Force:    r.force,
	}
	if err := plan.FindImages(ctx); err != nil {
		return nil, err
	}
	return plan.Steps(), nil
}

// findNode resolves ref, and refuses a node whose retirement could not be completed.
func (r *retirement) findNode(ctx context.Context, ref string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	r.swarm = &swarmView{api: r.cli.Client()}
	if err := r.swarm.refresh(ctx); err != nil {
		return err
	}

	self, err := r.swarm.api.Info(ctx, client.InfoOptions{})
	if err != nil {
		return err
	}

	if ref == "self" {
		ref = self.Info.Swarm.NodeID
	}

	result, err := r.swarm.api.NodeInspect(ctx, ref, client.NodeInspectOptions{})
	r.node = result.Node
	switch {
	case err != nil:
		return err
	case r.node.ID != self.Info.Swarm.NodeID:
		return setup.Poll(ctx, settleTimeout, r.checkQuorum)
	case len(r.swarm.managers()) == 1:
		return fmt.Errorf("%s is the only manager; first run: shoal node promote OTHER-NODE", nodeName(r.node))
	}

	return fmt.Errorf("your commands go through %s, so it cannot retire itself\n"+
		"Run this on another manager, or switch to one with: shoal up USER@MANAGER", nodeName(r.node))
}

// checkQuorum foresees that the managers would refuse the demotion, so that the node is not drained in vain.
func (r *retirement) checkQuorum(ctx context.Context) error {
	if err := r.swarm.refresh(ctx); err != nil || !isManager(r.node) {
		return err
	}

	others := slices.DeleteFunc(r.swarm.managers(), func(n swarm.Node) bool {
		return n.ID == r.node.ID || n.ManagerStatus == nil // promoted, but without a vote
	})
	if missing := slices.DeleteFunc(slices.Clone(others), isReachable); 2*len(missing) >= len(others) {
		return fmt.Errorf("the managers still need %s for a majority\nFirst start or retire: %s",
			nodeName(r.node), strings.Join(nodeNames(missing), ", "))
	}

	return nil
}

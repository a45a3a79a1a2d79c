package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/setup"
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
		Short: "Move a node's tasks away and take it out of the swarm",
		Long: `Drain a node, wait until its tasks run elsewhere, demote it if it is a manager,
make it leave the swarm, and remove it from the list of nodes. Shoal, volumes
and plain containers stay on the machine. Running the command again continues.`,
		Args:                  cli.ExactArgs(1),
		RunE:                  func(cmd *cobra.Command, args []string) error { return r.run(cmd.Context(), args[0]) },
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}

	cmd.Flags().DurationVar(&r.timeout, "timeout", 5*time.Minute, "Time for the tasks to move")
	cmd.Flags().BoolVarP(&r.force, "force", "f", false, "Do not wait until the tasks run elsewhere")
	return cmd
}

func (r *retirement) run(ctx context.Context, ref string) error {
	if err := checkTimeout(r.timeout); err != nil {
		return err
	}
	if err := r.findNode(ctx, ref); err != nil {
		return err
	}

	type step struct {
		name string
		do   func(context.Context) error
	}
	steps := []step{{"drain", r.drain}, {"move tasks", r.waitForTasks}}
	if isManager(r.node) {
		steps = append(steps, step{"demote", r.demote})
	}
	if !isDown(r.node) {
		steps = append(steps, step{"leave", r.leave})
	}
	steps = append(steps, step{"remove", r.remove})

	var p progress
	for _, s := range steps {
		p.pending = append(p.pending, s.name)
	}

	out, name := r.cli.Out(), nodeName(r.node)
	for i, s := range steps {
		fmt.Fprintf(out, "[%d/%d] %s\n", i+1, len(steps), s.name)
		stepCtx, cancel := context.WithTimeout(ctx, r.timeout+requestTimeout)
		err := s.do(stepCtx)
		cancel()
		if err != nil {
			next := runAgain
			if slices.Contains(p.pending, "leave") {
				next += "\nTo keep the node, run: shoal node update --availability active " + name
			}

			return p.explain(ctx, errorOn(name, err), next)
		}

		p.advance()
	}

	fmt.Fprintf(out, "Retired %s. Its volumes stay on the machine.\n", name)
	if left := len(r.swarm.managers()) - 1; isManager(r.node) {
		fmt.Fprintf(out, "The swarm has %s. %s\n", countOf(left, "manager"), describeTolerance(left))
	}

	return nil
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

	r.node.ID = ref
	if ref == "self" {
		r.node.ID = self.Info.Swarm.NodeID
	}

	switch err := r.refreshNode(ctx); {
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

func (r *retirement) refreshNode(ctx context.Context) error {
	result, err := r.swarm.api.NodeInspect(ctx, r.node.ID, client.NodeInspectOptions{})
	if err == nil {
		r.node = result.Node
	}

	return err
}

// updateSpec tries again if it fails, since the node's own reports also change the version of its record.
func (r *retirement) updateSpec(ctx context.Context, change func(*swarm.NodeSpec)) error {
	return setup.Poll(ctx, settleTimeout, func(context.Context) error {
		if err := r.refreshNode(ctx); err != nil {
			return err
		}

		options := client.NodeUpdateOptions{Version: r.node.Version, Spec: r.node.Spec}
		change(&options.Spec)
		_, err := r.swarm.api.NodeUpdate(ctx, r.node.ID, options)
		return err
	})
}

func (r *retirement) drain(ctx context.Context) error {
	return r.updateSpec(ctx, func(s *swarm.NodeSpec) { s.Availability = swarm.NodeAvailabilityDrain })
}

func (r *retirement) demote(ctx context.Context) error {
	return r.updateSpec(ctx, func(s *swarm.NodeSpec) { s.Role = swarm.NodeRoleWorker })
}

func (r *retirement) waitForTasks(ctx context.Context) error {
	// Remember the node's slots, since the swarm may keep no history of tasks.
	slots := map[slot]bool{}
	return setup.Poll(ctx, r.timeout, func(ctx context.Context) error {
		tasks, err := r.swarm.api.TaskList(ctx, client.TaskListOptions{})
		if err != nil {
			return err
		}

		for _, t := range tasks.Items {
			if t.NodeID == r.node.ID && t.Slot != 0 && !r.force {
				slots[slot{t.ServiceID, t.Slot}] = true
			}
		}

		i := slices.IndexFunc(tasks.Items, func(t swarm.Task) bool { return holdsUp(t, r.node, slots) })
		if i < 0 {
			return nil
		}

		return r.describeTask(ctx, tasks.Items[i])
	})
}

// slot identifies a replica of a service.
type slot struct {
	serviceID string
	number    int
}

// holdsUp reports whether t has yet to stop on the drained node n, or to start elsewhere in one of n's slots.
func holdsUp(t swarm.Task, n swarm.Node, slots map[slot]bool) bool {
	switch t.Status.State {
	case swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed, swarm.TaskStateRejected,
		swarm.TaskStateOrphaned, swarm.TaskStateRemove:
		return false
	}

	if t.NodeID == n.ID {
		return t.ServiceID != "" && !isDown(n) // a node that is down reports nothing
	}

	isWanted := t.DesiredState != swarm.TaskStateShutdown && t.DesiredState != swarm.TaskStateRemove
	return isWanted && slots[slot{t.ServiceID, t.Slot}] && t.Status.State != swarm.TaskStateRunning
}

func (r *retirement) describeTask(ctx context.Context, t swarm.Task) error {
	result, err := r.swarm.api.ServiceInspect(ctx, t.ServiceID, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	service := result.Service.Spec.Name
	if t.NodeID == r.node.ID {
		return fmt.Errorf("a task of %s has not stopped; see: shoal service ps %[1]s", service)
	}

	return fmt.Errorf("%s.%d does not run elsewhere: %s\nsee 'shoal service explain %[1]s', or add --force",
		service, t.Slot, cmp.Or(t.Status.Err, string(t.Status.State)))
}

// leave asks the node to leave until the managers see it go. It refuses while it still acts as a manager, and leaving
// cuts off its response.
func (r *retirement) leave(ctx context.Context) error {
	api, err := daemon.NewClient(r.swarm.api, daemon.HeaderNode, r.node.ID)
	if err != nil {
		return err
	}
	defer api.Close()

	return setup.Poll(ctx, requestTimeout, func(ctx context.Context) error {
		result, err := r.swarm.api.NodeInspect(ctx, r.node.ID, client.NodeInspectOptions{})
		if err != nil || isDown(result.Node) {
			return err
		}

		_, err = api.SwarmLeave(ctx, client.SwarmLeaveOptions{})
		return errors.Join(errors.New("it is still in the swarm"), err)
	})
}

func (r *retirement) remove(ctx context.Context) error {
	_, err := r.swarm.api.NodeRemove(ctx, r.node.ID, client.NodeRemoveOptions{})
	return err
}

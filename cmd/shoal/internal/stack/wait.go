package stack

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	// pollInterval is how often --wait lists the stack's services or tasks.
	pollInterval = 250 * time.Millisecond
	// reportTimeout limits the time spent explaining a failed wait.
	reportTimeout = 10 * time.Second
	// logTailLines and maxLogTailSize (in bytes) limit the log excerpt shown for a failed task.
	logTailLines   = "5"
	maxLogTailSize = 16 << 10
)

// addWaitFlags adds --wait and --timeout to cmd.
func addWaitFlags(cmd *cobra.Command, usage string) (wait *bool, timeout *time.Duration) {
	wait = cmd.Flags().Bool("wait", false, usage)
	timeout = new(time.Duration)
	cmd.Flags().Var(timespec.NewFlag(timeout, defaultTimeout), "timeout", "Maximum time to wait with --wait")
	return wait, timeout
}

// prepareWait turns off docker/cli's own waiting and returns a context that expires after timeout.
func prepareWait(cmd *cobra.Command, timeout time.Duration) (context.Context, context.CancelFunc, error) {
	if timeout <= 0 {
		return nil, nil, errors.New("--timeout must be more than 0")
	}
	if cmd.Flags().Lookup("detach") != nil {
		if err := cmd.Flags().Set("detach", "true"); err != nil {
			return nil, nil, err
		}
	}

	ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("timed out after %s", timeout))
	return ctx, cancel, nil
}

// addDeployWait adds --wait to `stack deploy` or `stack rollback`.
func addDeployWait(deploy *cobra.Command, cli *dryrun.Cli) {
	run := deploy.RunE
	wait, timeout := addWaitFlags(deploy, "Wait for the stack to converge, and explain why if it does not")
	deploy.RunE = func(cmd *cobra.Command, args []string) error {
		if !*wait || cli.InDryRun() {
			return run(cmd, args)
		}

		ctx, cancel, err := prepareWait(cmd, *timeout)
		if err != nil {
			return err
		}
		defer cancel()

		if err := run(cmd, args); err != nil {
			return err
		}

		if err := awaitStack(ctx, cli, args[0]); err != nil {
			return fmt.Errorf("stack %s did not converge: %w", args[0], err)
		}

		return nil
	}
}

// awaitStack waits until the services of a stack have converged, and explains why if they do not.
func awaitStack(ctx context.Context, cli command.Cli, stack string) error {
	w := newWatch(ctx, cli.Client(), stack)
	var pending map[string]pendingService
	err := poll(ctx, pollInterval, func() (bool, error) {
		found, err := w.look(ctx)
		if found != nil { // the last look may be cut short
			pending = found
		}

		return len(found) == 0, err
	})

	switch {
	case err == nil:
	case errors.Is(ctx.Err(), context.Canceled):
		fmt.Fprintln(cli.Err(), "Interrupted: the swarm has all changes, and goes on rolling them out.")
	default:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
		defer cancel()

		explainPending(ctx, cli.Err(), cli.Client(), pending)
	}

	return err
}

// explainPending prints the task errors and last log lines of services that have not converged. It skips whatever it
// cannot read, because the caller is already reporting an error.
func explainPending(ctx context.Context, w io.Writer, api client.APIClient, pending map[string]pendingService) {
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		s := pending[name]
		list, _ := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
		if st := s.ServiceStatus; st != nil {
			wanted := countWanted(&s.Service, list.Items)
			fmt.Fprintf(w, "service %s: %d of %d tasks run\n", name, st.RunningTasks, wanted)
		}
		if s.young > 0 {
			fmt.Fprintf(w, "  %d of them for less than the monitor period of %s\n", s.young, monitorPeriod(&s.Service))
		}

		seen := map[string]bool{}
		failed := slices.ContainsFunc(list.Items, func(t swarm.Task) bool {
			return t.Status.Err != "" || hasExited(&s.Service, t)
		})
		slices.SortFunc(list.Items, func(a, b swarm.Task) int { return b.Status.Timestamp.Compare(a.Status.Timestamp) })
		for _, t := range list.Items {
			text := cmp.Or(t.Status.Err, t.Status.Message)
			expected := t.Status.State == swarm.TaskStateRunning || t.Status.State == swarm.TaskStateComplete ||
				t.DesiredState == swarm.TaskStateShutdown
			uninformative := t.Status.Err == "" && (expected || failed)
			if hasExited(&s.Service, t) {
				text, uninformative = describeExit(t), false
			}
			if uninformative || seen[text] {
				continue
			}

			seen[text] = true
			fmt.Fprintf(w, "  %s is %s: %s\n", describeTask(ctx, api, name, t), t.Status.State, text)
			for line := range strings.Lines(taskLogTail(ctx, api, t.ID)) {
				fmt.Fprintf(w, "    | %s\n", strings.TrimRight(line, "\r\n"))
			}
		}
	}
}

// countWanted returns how many tasks of a service should run. Unlike DesiredTasks, it includes those of a global
// service that wait for a restart.
func countWanted(s *swarm.Service, tasks []swarm.Task) uint64 {
	wanted := s.ServiceStatus.DesiredTasks
	for _, t := range tasks {
		if s.Spec.Mode.Global != nil && awaitsStart(t) {
			wanted++
		}
	}
	return wanted
}

// describeTask names a task by its slot or, in a global service, by its node.
func describeTask(ctx context.Context, api client.APIClient, service string, t swarm.Task) string {
	if t.Slot != 0 || t.NodeID == "" {
		return fmt.Sprintf("%s.%d", service, t.Slot)
	}

	found, _ := api.NodeInspect(ctx, t.NodeID, client.NodeInspectOptions{}) // the ID will do
	return service + " on " + cmp.Or(found.Node.Description.Hostname, t.NodeID)
}

// taskLogTail returns the last lines of a task's log, or "" if it cannot be read.
func taskLogTail(ctx context.Context, api client.APIClient, task string) string {
	logs, err := api.TaskLogs(ctx, task, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: logTailLines})
	if err != nil {
		return ""
	}
	defer logs.Close()

	var out bytes.Buffer
	_, _ = stdcopy.StdCopy(&out, &out, io.LimitReader(logs, maxLogTailSize)) // partial output is fine
	return out.String()
}

// addRemoveWait adds --wait to `stack rm`. It also replaces docker/cli's --detach=false, which returns before the
// tasks have stopped.
func addRemoveWait(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	wait, timeout := addWaitFlags(rm, "Wait until the stack's tasks have stopped and its networks are gone")
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		detach, err := cmd.Flags().GetBool("detach")
		if err != nil {
			return err
		}
		if detach && !*wait || cli.InDryRun() {
			return run(cmd, args)
		}

		ctx, cancel, err := prepareWait(cmd, *timeout)
		if err != nil {
			return err
		}
		defer cancel()

		// Tasks outlive their service, so collect the service IDs before removing the stack.
		var ids []string
		for _, stack := range args {
			services, err := listServices(ctx, cli.Client(), stack)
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
		err = poll(ctx, pollInterval, func() (bool, error) {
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
		if !slices.Contains(serviceIDs, t.ServiceID) || isTerminal(t.Status.State) {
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
		networks, err := api.NetworkList(ctx, client.NetworkListOptions{Filters: stackFilter(stack)})
		if err != nil {
			return "", nil, err
		}

		for _, n := range networks.Items {
			return fmt.Sprintf("network %s still exists", n.Name), nil, nil
		}
	}

	return "", down, nil
}

func isTerminal(s swarm.TaskState) bool {
	switch s {
	case swarm.TaskStateComplete, swarm.TaskStateShutdown, swarm.TaskStateFailed,
		swarm.TaskStateRejected, swarm.TaskStateRemove, swarm.TaskStateOrphaned:
		return true
	}
	return false
}

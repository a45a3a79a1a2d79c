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
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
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
	timeout = cmd.Flags().Duration("timeout", defaultTimeout, "Maximum time to wait with --wait")
	return wait, timeout
}

// prepareWait turns off docker/cli's own waiting and returns a context that expires after timeout.
func prepareWait(cmd *cobra.Command, timeout time.Duration) (context.Context, context.CancelFunc, error) {
	if timeout <= 0 {
		return nil, nil, errors.New("--timeout must be more than 0")
	}
	if err := cmd.Flags().Set("detach", "true"); err != nil {
		return nil, nil, err
	}

	ctx, cancel := context.WithTimeoutCause(cmd.Context(), timeout, fmt.Errorf("timed out after %s", timeout))
	return ctx, cancel, nil
}

// addDeployWait adds --wait to `stack deploy`.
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

		err = poll(ctx, pollInterval, func() (bool, error) {
			pending, err := pendingServices(ctx, cli.Client(), args[0])
			return len(pending) == 0, err
		})
		if err == nil {
			return nil
		}

		reportCtx, cancel := context.WithTimeout(context.WithoutCancel(cmd.Context()), reportTimeout)
		defer cancel()

		pending, _ := pendingServices(reportCtx, cli.Client(), args[0]) // the last poll may have been cut short
		explainPending(reportCtx, cli.Err(), cli.Client(), pending)
		return fmt.Errorf("stack %s did not converge: %w", args[0], err)
	}
}

// pendingServices returns the stack's services that have not converged. If an update was paused or rolled back, it
// also returns an error, and omits services that are merely mid-update with all their tasks running.
func pendingServices(ctx context.Context, api client.APIClient, stack string) (map[string]swarm.Service, error) {
	pending, err := listServices(ctx, api, stack)
	if err != nil {
		return nil, err
	}

	var failed []error
	for name, s := range pending {
		done, err := hasConverged(ctx, api, &s)
		if err != nil {
			return pending, err
		}

		switch {
		case updateFailed(&s):
			update := s.UpdateStatus
			failed = append(failed, fmt.Errorf("service %s: %s: %s", name, update.State, update.Message))
		case done:
			delete(pending, name)
		}
	}

	if len(failed) > 0 {
		maps.DeleteFunc(pending, func(_ string, s swarm.Service) bool {
			st := s.ServiceStatus
			return isUpdating(&s) && st != nil && st.RunningTasks == st.DesiredTasks
		})
	}

	return pending, errors.Join(failed...)
}

// hasConverged reports whether all of the service's desired tasks are running or, for a job, have completed.
func hasConverged(ctx context.Context, api client.APIClient, s *swarm.Service) (bool, error) {
	st := s.ServiceStatus
	if st == nil || isUpdating(s) {
		return false, nil
	}
	if s.Spec.Mode.ReplicatedJob != nil && s.Spec.Mode.ReplicatedJob.TotalCompletions != nil {
		return st.CompletedTasks >= *s.Spec.Mode.ReplicatedJob.TotalCompletions, nil
	}
	if s.Spec.Mode.ReplicatedJob != nil || s.Spec.Mode.GlobalJob != nil {
		return st.RunningTasks == 0 && st.CompletedTasks > 0, nil
	}

	policy := s.Spec.TaskTemplate.RestartPolicy
	alwaysRestarts := policy == nil || policy.Condition == swarm.RestartPolicyConditionAny
	if st.RunningTasks == st.DesiredTasks || alwaysRestarts {
		return st.RunningTasks == st.DesiredTasks, nil
	}

	// Under this restart policy a completed task is not replaced, so it fills its slot too.
	filters := make(client.Filters).Add("service", s.ID).Add("_up-to-date", "true")
	list, err := api.TaskList(ctx, client.TaskListOptions{Filters: filters})
	filledSlots := map[string]bool{}
	for _, t := range list.Items {
		running := t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning
		switch {
		case !running && t.Status.State != swarm.TaskStateComplete:
		case s.Spec.Mode.Global == nil:
			filledSlots[strconv.Itoa(t.Slot)] = true
		case t.DesiredState == swarm.TaskStateRunning: // DesiredTasks counts only these
			filledSlots[t.NodeID] = true
		}
	}

	return uint64(len(filledSlots)) == st.DesiredTasks, err
}

func isUpdating(s *swarm.Service) bool {
	return hasUpdateState(s, swarm.UpdateStateUpdating, swarm.UpdateStateRollbackStarted)
}

// updateFailed reports whether the service's last update was paused or rolled back.
func updateFailed(s *swarm.Service) bool {
	return hasUpdateState(s,
		swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused, swarm.UpdateStateRollbackCompleted)
}

func hasUpdateState(s *swarm.Service, states ...swarm.UpdateState) bool {
	return s.UpdateStatus != nil && slices.Contains(states, s.UpdateStatus.State)
}

// explainPending prints the task errors and last log lines of services that have not converged. It skips whatever it
// cannot read, because the caller is already reporting an error.
func explainPending(ctx context.Context, w io.Writer, api client.APIClient, pending map[string]swarm.Service) {
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		s := pending[name]
		if st := s.ServiceStatus; st != nil {
			fmt.Fprintf(w, "service %s: %d of %d tasks run\n", name, st.RunningTasks, st.DesiredTasks)
		}

		list, err := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
		if err != nil {
			continue
		}

		seen := map[string]bool{}
		failed := slices.ContainsFunc(list.Items, func(t swarm.Task) bool { return t.Status.Err != "" })
		slices.SortFunc(list.Items, func(a, b swarm.Task) int { return b.Status.Timestamp.Compare(a.Status.Timestamp) })
		for _, t := range list.Items {
			text := cmp.Or(t.Status.Err, t.Status.Message)
			expected := t.Status.State == swarm.TaskStateRunning || t.Status.State == swarm.TaskStateComplete ||
				t.DesiredState == swarm.TaskStateShutdown
			uninformative := t.Status.Err == "" && (expected || failed)
			if uninformative || seen[text] {
				continue
			}

			seen[text] = true
			fmt.Fprintf(w, "  %s.%d is %s: %s\n", name, t.Slot, t.Status.State, text)
			for line := range strings.Lines(taskLogTail(ctx, api, t.ID)) {
				fmt.Fprintf(w, "    | %s\n", strings.TrimRight(line, "\r\n"))
			}
		}
	}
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

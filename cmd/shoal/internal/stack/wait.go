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
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const (
	// pollInterval is how often --wait lists the stack's services or tasks, if that is quick.
	pollInterval = 100 * time.Millisecond
	// reportTimeout limits the time spent explaining a failed wait.
	reportTimeout = 10 * time.Second
	// logTailLines and maxLogTailSize (in bytes) limit the log excerpt shown for a failed task.
	logTailLines   = 5
	maxLogTailSize = 16 << 10
	// unhealthyContainer ends the error of a task that has failed its health check, as in Docker.
	unhealthyContainer = "unhealthy container"
)

var errNoTimeout = errors.New("--timeout must be more than 0")

// addWaitFlags adds --wait and --timeout to cmd.
func addWaitFlags(cmd *cobra.Command, byDefault bool, usage string) {
	cmd.Flags().Bool("wait", byDefault, usage)
	cmd.Flags().Var(timespec.NewFlag(new(time.Duration), defaultTimeout), "timeout", "Maximum time to wait with --wait")
}

// timeoutOf returns the value of --timeout.
func timeoutOf(flags *pflag.FlagSet) time.Duration {
	timeout, _ := timespec.Duration(flags.Lookup("timeout").Value.String()) // the flag has parsed it before
	return timeout
}

// withTimeout returns a context that expires with a cause for people.
func withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, timeout, timeoutError(timeout))
}

func timeoutError(timeout time.Duration) error { return fmt.Errorf("timed out after %s", timeout) }

// explainPending prints the task errors and last log lines of services that have not converged. It skips whatever it
// cannot read, because the caller is already reporting an error.
func explainPending(ctx context.Context, w io.Writer, api client.APIClient, pending map[string]pendingService) {
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		s := pending[name]
		list, _ := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
		list.Items = slices.DeleteFunc(list.Items, isSideTask)
		if st := s.ServiceStatus; st != nil {
			wanted := countWanted(&s.Service, list.Items)
			fmt.Fprintf(w, "service %s: %d of %d tasks run\n", name, st.RunningTasks, wanted)
		}
		if s.young > 0 {
			fmt.Fprintf(w, "  %d of them for less than the monitor period of %s\n",
				s.young, daemon.MonitorPeriod(&s.Service))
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
			printLogTail(ctx, w, api, t.ID)
			printFailedCheck(ctx, w, api, t)
		}
	}
}

// printFailedCheck prints the last result of the health check that has ended a task or keeps it from running, if that
// can be read. Its output is in no log.
func printFailedCheck(ctx context.Context, w io.Writer, api client.APIClient, t swarm.Task) {
	isUnhealthy := strings.HasSuffix(t.Status.Err, unhealthyContainer)
	if t.Status.ContainerStatus == nil || !isUnhealthy && t.Status.State != swarm.TaskStateStarting {
		return
	}

	node, err := daemon.NewClient(api, shoalapi.HeaderNode, t.NodeID)
	if err != nil {
		return
	}
	defer node.Close()

	found, err := node.ContainerInspect(ctx, t.Status.ContainerStatus.ContainerID, client.ContainerInspectOptions{})
	state := found.Container.State
	if err != nil || state == nil || state.Health == nil || len(state.Health.Log) == 0 {
		return
	}

	last := state.Health.Log[len(state.Health.Log)-1]
	if last.ExitCode == 0 {
		return
	}

	fmt.Fprintf(w, "  its health check has failed: exit %d\n", last.ExitCode)
	lines := slices.Collect(strings.Lines(last.Output))
	for _, line := range lines[max(0, len(lines)-logTailLines):] {
		fmt.Fprintln(w, progress.Quote(line))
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

func isSideTask(t swarm.Task) bool { return t.Labels[cluster.LabelSide] != "" }

// printLogTail prints the last lines of a task's log, if it can be read.
func printLogTail(ctx context.Context, w io.Writer, api client.APIClient, task string) {
	options := client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: strconv.Itoa(logTailLines)}
	logs, err := api.TaskLogs(ctx, task, options)
	if err != nil {
		return
	}
	defer logs.Close()

	var out bytes.Buffer
	_, _ = stdcopy.StdCopy(&out, &out, io.LimitReader(logs, maxLogTailSize)) // partial output is fine
	for line := range strings.Lines(out.String()) {
		fmt.Fprintln(w, progress.Quote(line))
	}
}

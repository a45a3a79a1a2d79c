package deploy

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

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

const (
	// reportTimeout limits the time spent explaining a failed wait.
	reportTimeout = 10 * time.Second
	// logTailLines and maxLogTailSize (in bytes) limit the log excerpt shown for a failed task.
	logTailLines   = 5
	maxLogTailSize = 16 << 10
	// unhealthyContainer ends the error of a task that has failed its health check, as in Docker.
	unhealthyContainer = "unhealthy container"
)

// explain prints why the revision is not live, and returns the error that ends the command.
func (r *rollout) explain(ctx context.Context, cause error) error {
	api, stderr := r.cli.Client(), r.cli.Err()
	cause = fmt.Errorf("stack %s did not converge: %w", r.stack, cause)
	hasFailed := r.outcome.State == cluster.RevisionFailed
	stepFailed := slices.ContainsFunc(r.services, func(s serviceView) bool { return lastStep(s.Steps).Failure != "" })

	var stuck []serviceView // their tasks never got the new template
	othersFailed := false
	for _, s := range r.services {
		step, counts := lastStep(s.Steps), cmp.Or(s.api.ServiceStatus, &swarm.ServiceStatus{})
		switch {
		case s.Steps.Held, step.Failure != "":
			stuck = append(stuck, s)
			r.explainHold(ctx, s)
		case s.is(status.Failed), s.Name == r.outcome.Service:
			othersFailed = true
			explainTasks(ctx, stderr, api, s, r.now())
		case s.trial.IsOpen():
			fmt.Fprintln(stderr, progress.Wrap("service "+s.Name+": "+s.trial.Status(), "    "))
			if s.Canary.Running < s.Canary.Tasks {
				explainTasks(ctx, stderr, api, s, r.now())
			}
		case s.WaitsFor != "", s.ID == "":
			stuck = append(stuck, s)
		case s.isUp(), stepFailed, hasFailed && s.ID != r.before[s.Name].ID && r.before[s.Name].ID != "", // it has returned
			hasFailed && counts.RunningTasks == counts.DesiredTasks:
		default:
			explainTasks(ctx, stderr, api, s, r.now())
		}
	}

	switch {
	case r.board == nil && !r.outcome.WentBack && (len(stuck) == 0 || othersFailed && len(r.submitted.Stages) < 2):
		return cause
	case hasFailed && stepFailed && !othersFailed:
		return errors.New(r.advise(ctx, stuck))
	}
	return fmt.Errorf("%w\n%s", cause, r.advise(ctx, stuck))
}

func (r *rollout) explainHold(ctx context.Context, s serviceView) {
	step := lastStep(s.Steps)
	if step.Task != "" || !s.is(status.Failed) { // otherwise its dependency has failed, and is named
		fmt.Fprintln(r.cli.Err(), progress.Wrap(titleOf(s.Name, r.services)+describeHold(s.Steps), "    "))
	}
	if step.Task != "" {
		printLogTail(ctx, r.cli.Err(), r.cli.Client(), step.Task)
	}
}

// advise returns what the stuck services run, and the ways out.
func (r *rollout) advise(ctx context.Context, stuck []serviceView) (advice string) {
	say := func(names []string, singular, plural, rest string) {
		if len(names) > 0 {
			advice += progress.Wrap(subjectWithVerb(names, singular, plural)+" "+rest+".", "") + "\n"
		}
	}

	stack, _ := Inspect(ctx, r.cli, r.stack) // the advice is only less exact without it
	versions := map[string]string{}
	for _, s := range stack.Services {
		if s.Revision > 0 {
			versions[s.Name] = fmt.Sprint("revision ", s.Revision)
		}
	}

	stuck = slices.DeleteFunc(stuck, func(s serviceView) bool { // it went back, or its turn came first
		return r.outcome.WentBack && s.Name != r.outcome.Service ||
			versions[s.Name] == fmt.Sprint("revision ", r.outcome.Number)
	})

	var unstarted []string
	old := map[string][]string{}
	for _, s := range stuck {
		if s.ID == "" || s.Steps.Held && s.api.PreviousSpec == nil {
			unstarted = append(unstarted, s.Name)
			continue
		}

		version := cmp.Or(versions[s.Name], "the earlier version")
		old[version] = append(old[version], s.Name)
	}

	say(unstarted, "has", "have", "not started")
	for _, version := range slices.Sorted(maps.Keys(old)) {
		say(old[version], "still runs", "still run", version)
	}
	if r.outcome.WentBack {
		advice += fmt.Sprintf("Revision %d was taken back.\n", r.outcome.Number)
		say(r.outcome.Stayed, "keeps", "keep", "it, since an older program may not read the new data")
	}

	if !r.outcome.State.HasEnded() {
		advice += fmt.Sprintf("The swarm goes on with revision %d.\n", r.submitted.Number)
	}

	if stack.RollbackTarget == 0 || r.outcome.WentBack || len(old) == 0 && len(unstarted) > 0 {
		return advice + "Deploy again once that is mended."
	}
	return advice + "Deploy again, or: shoal stack rollback " + r.stack
}

func subjectWithVerb(names []string, singular, plural string) string {
	if len(names) == 1 {
		return names[0] + " " + singular
	}
	return text.List(names) + " " + plural
}

// explainTasks prints the task errors and last log lines of a service that is not up. It skips whatever it cannot
// read, because the caller is already reporting an error.
func explainTasks(ctx context.Context, w io.Writer, api client.APIClient, view serviceView, now time.Time) {
	s, name := status.FromAPI(view.api, view.tasks), view.Name
	if s.ServiceStatus == nil {
		return
	}

	fmt.Fprintf(w, "service %s: %d of %d tasks run\n", name, s.ServiceStatus.RunningTasks, s.Wanted())
	if reason := cluster.RoomWait(s.UpdateStatus); reason != "" {
		fmt.Fprintln(w, progress.Wrap("  its update waits for room: "+reason, "    "))
	}
	if young := status.Judge(s, now, status.Patience{}).Young; young > 0 {
		fmt.Fprintf(w, "  %d of them for less than the monitor period of %s\n", young, status.MonitorPeriod(&s.Service))
	}

	list, _ := api.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", s.ID)})
	list.Items = slices.DeleteFunc(list.Items, func(t swarm.Task) bool {
		hasSpec := slices.ContainsFunc(view.tasks, func(current swarm.Task) bool { return current.ID == t.ID })
		return isSideTask(t) || !hasSpec && t.CreatedAt.Before(view.lastChange) // an earlier revision's
	})
	seen := map[string]bool{}
	failed := slices.ContainsFunc(list.Items, func(t swarm.Task) bool {
		return t.Status.Err != "" || status.HasExited(&s.Service, t)
	})
	slices.SortFunc(list.Items, func(a, b swarm.Task) int { return b.Status.Timestamp.Compare(a.Status.Timestamp) })
	for _, t := range list.Items {
		reason := cmp.Or(t.Status.Err, t.Status.Message)
		expected := t.Status.State == swarm.TaskStateRunning || t.Status.State == swarm.TaskStateComplete ||
			t.DesiredState == swarm.TaskStateShutdown
		uninformative := t.Status.Err == "" && (expected || failed)
		if status.HasExited(&s.Service, t) {
			reason, uninformative = status.DescribeExit(&s.Service, t), false
		}
		if uninformative || seen[reason] {
			continue
		}

		seen[reason] = true
		fmt.Fprintf(w, "  %s is %s: %s\n", describeTask(ctx, api, name, t), t.Status.State, reason)
		printLogTail(ctx, w, api, t.ID)
		printFailedCheck(ctx, w, api, t)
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

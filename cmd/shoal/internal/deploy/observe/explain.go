package observe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/output"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/monitor/status"
)

// reportTimeout limits the time spent explaining a failed wait.
const reportTimeout = 10 * time.Second

// explain prints why the revision is not live, and returns the error that ends the command.
func (r *rollout) explain(ctx context.Context, cause error) error {
	if r.hasFailedOnData() { // no service is at fault
		return output.WrapError(cause)
	}

	api, stderr := r.cli.Client(), r.cli.Err()
	cause = fmt.Errorf("stack %s did not converge: %w", r.stack, cause)
	if r.table != nil { // `stack deploy` keeps the one line that scripts may read
		cause = output.WrapError(cause)
	}

	hasFailed := r.outcome.State == cluster.RevisionFailed
	hookFailed := slices.ContainsFunc(r.services, func(s serviceView) bool { return lastHook(s.Steps).Failure != "" })

	var stuck []serviceView // their tasks never got the new template
	othersFailed := false
	for _, s := range r.services {
		step, counts := lastHook(s.Steps), cmp.Or(s.api.ServiceStatus, &swarm.ServiceStatus{})
		switch {
		case s.Steps.Held, step.Failure != "":
			stuck = append(stuck, s)
			r.explainHookWait(ctx, s)
		case s.Name == r.outcome.Service && r.outcome.WentBack && !slices.Contains(r.outcome.Stayed, s.Name):
			othersFailed = true
			r.explainUndone(ctx, s)
		case s.is(status.Failed), s.Name == r.outcome.Service:
			othersFailed = true
			r.explainTasks(ctx, stderr, api, s, r.now())
		case s.canaries.IsOpen():
			fmt.Fprintln(stderr, progress.Wrap("service "+s.Name+": "+s.canaries.Status(), "    "))
			if s.Canary.Running < s.Canary.Tasks {
				r.explainTasks(ctx, stderr, api, s, r.now())
			}
		case s.WaitsFor != "", s.ID == "", s.isPulling:
			stuck = append(stuck, s)
		case s.isUp(), hookFailed,
			hasFailed && s.ID != r.before[s.Name].ID && r.before[s.Name].ID != "", // the rollback has recreated it
			hasFailed && counts.RunningTasks == counts.DesiredTasks:
		default:
			r.explainTasks(ctx, stderr, api, s, r.now())
		}
	}

	stack, _ := Inspect(ctx, r.cli, r.stack) // the advice is only less exact without it
	switch {
	case r.table == nil && !r.outcome.WentBack && (len(stuck) == 0 || othersFailed && len(r.submitted.Stages) < 2):
		return cause
	case hasFailed && hookFailed && !othersFailed:
		return errors.New(r.advise(stack, stuck))
	}
	return fmt.Errorf("%w\n%s", cause, r.advise(stack, stuck))
}

func (r *rollout) explainHookWait(ctx context.Context, s serviceView) {
	step := lastHook(s.Steps)
	if step.Task != "" || !s.is(status.Failed) { // otherwise its dependency has failed, and is named
		fmt.Fprintln(r.cli.Err(), progress.Wrap(titleOf(s.Name, r.services)+describeHookWait(s.Steps), "    "))
	}
	if step.Task != "" {
		fmt.Fprint(r.cli.Err(), tasklog.Read(ctx, r.cli.Client(), step.Task))
	}
}

// explainUndone prints the findings and last log lines of a service that has failed, and has its earlier spec. A count
// of its tasks would be that of the old ones.
func (r *rollout) explainUndone(ctx context.Context, s serviceView) {
	isUntouched := s.api.Version == r.before[s.Name].Version
	switch {
	case slices.ContainsFunc(s.Findings, status.IsCause):
		// An idle port is a finding of the earlier version, which runs again, and no certificate fails a deploy.
		isUnrelated := func(f cluster.Finding) bool {
			return f.Kind == cluster.FindingIdlePort || f.Kind == cluster.FindingCertificate
		}

		var details strings.Builder
		r.printFindings(ctx, &details, r.cli.Client(), slices.DeleteFunc(slices.Clone(s.Findings), isUnrelated))
		if details.Len() > 0 {
			fmt.Fprintf(r.cli.Err(), "service %s has failed:\n%s", s.Name, &details)
		}
	case isUntouched: // it has no failed task of this deploy, and the revision's reason says all
	default:
		r.explainTasks(ctx, r.cli.Err(), r.cli.Client(), s, r.now())
	}
}

// explainTasks prints the findings and last log lines of a service that is not up. It skips whatever it cannot
// read, because the caller is already reporting an error.
func (r *rollout) explainTasks(
	ctx context.Context,
	w io.Writer,
	api client.APIClient,
	view serviceView,
	now time.Time,
) {
	s, name := status.FromAPI(view.api, view.tasks), view.Name
	if s.ServiceStatus == nil {
		return
	}

	fmt.Fprintf(w, "service %s: %d of %d tasks run\n", name, s.ServiceStatus.RunningTasks, s.Wanted())
	findings := slices.Concat(view.Findings, view.EarlyFindings) // the wait is over, even if the start is not late
	r.printFindings(ctx, w, api, findings)
	if r.mayAwaitSetup(view, findings) {
		fmt.Fprintln(w, progress.Wrap(setupHint, "  "))
	}
	if slices.ContainsFunc(findings, status.IsCause) {
		return
	}

	// No finding explains the wait, so show where each task stands.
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
		fmt.Fprint(w, r.readNewLogLines(ctx, api, t.ID, time.Time{}))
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

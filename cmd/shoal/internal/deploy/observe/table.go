package observe

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/monitor/status"
)

// columnGap separates the columns of a [progressTable].
const columnGap = "   "

// progressTable shows a rollout: a row that is redrawn for each service in progress, and a permanent line for each
// finished hook and service. A nil table shows nothing.
type progressTable struct {
	cli       command.Cli
	printer   *progress.Printer
	addresses *addressBook // nil until a service is up

	rows    map[string]*progress.Step // by service name
	printed map[string]bool           // by service name, by a step's task, and for a promotion
	copying *progress.Step
	// logTails holds the excerpts of the logs that are shown, by service name and task ID.
	logTails map[string]map[string]logTail
}

func newProgressTable(ctx context.Context, cli command.Cli, printer *progress.Printer) *progressTable {
	printer.CompleteAdvice(ctx)
	return &progressTable{
		printer:  printer,
		cli:      cli,
		rows:     map[string]*progress.Step{},
		logTails: map[string]map[string]logTail{},
		printed:  map[string]bool{},
	}
}

// titleOf returns a service's name, padded to be the first column among all.
func titleOf(name string, all []serviceView) string {
	width := 0
	for _, s := range all {
		width = max(width, len(s.Name))
	}
	return fmt.Sprintf("%-*s%s", width, name, columnGap)
}

// show updates the lines of a service. now is the daemon's time.
func (p *progressTable) show(ctx context.Context, title string, view serviceView, now time.Time) {
	name, s, tasks, steps, canaries := view.Name, view.api, view.tasks, view.Steps, view.canaries
	if p == nil || p.printed[name] {
		return
	}

	for _, step := range steps.Steps {
		if !step.Ended.IsZero() && step.Failure == "" && !p.printed[step.Task] {
			p.printed[step.Task] = true
			p.printer.Printf("%spre_start %s: %s", title, step.Command, progress.Seconds(step.Ended.Sub(step.Started)))
		}
	}

	if key := name + " promoted"; canaries.Promotion() != "" && !p.printed[key] {
		p.printed[key] = true
		p.printer.Printf("%s", progress.Wrap(title+canaries.Promotion(), "    "))
	}

	if view.isUp() {
		p.printed[name] = true
		if row := p.rows[name]; row != nil {
			row.End("")
		}

		if p.addresses == nil || labels.WantEdge(s.Spec.Labels) { // a staged rollout has added its routes only now
			p.addresses = readAddressBook(ctx, p.cli)
		}
		p.printer.Printf("%s", listBeside(title+describeResult(&s, tasks), p.addresses.find(ctx, &s, tasks)))
		return
	}

	if p.rows[name] == nil {
		p.rows[name] = p.printer.StartQuietly(title)
	}

	p.rows[name].SetDetails("")
	switch {
	case view.isPulling:
		p.rows[name].Status("pulling its image; no service has changed yet")
	case lastHook(steps).Failure != "": // the explanation of the failure has it
	case view.WaitsFor != "" && !canaries.IsOpen() && (lastHook(steps).Task == "" || !lastHook(steps).Ended.IsZero()):
		if view.Verdict != nil && view.Verdict.Problem == status.CannotWake {
			details, _ := p.describeFindings(ctx, view, now)
			p.rows[name].SetDetails(details)
		}
		p.rows[name].Status("waits for %s", view.WaitsFor)
	case steps.Held:
		p.rows[name].Status("%s", describeHookWait(steps))
	case canaries.IsOpen():
		details, _ := p.describeFindings(ctx, view, now)
		p.rows[name].SetDetails(details)
		p.rows[name].Status("%s", canaries.Status())
	default:
		details, hasFindings := p.describeFindings(ctx, view, now)
		p.rows[name].SetDetails(details)
		p.rows[name].Status("%s", describeProgress(&s, tasks, hasFindings))
	}
}

// listBeside returns the line with the items in a further column, one below the other.
func listBeside(line string, items []string) string {
	if len(items) == 0 {
		return line
	}

	line += columnGap
	return line + strings.Join(items, "\n"+strings.Repeat(" ", len(line)))
}

func (p *progressTable) showSilence() {
	if p == nil {
		return
	}
	for _, row := range p.rows {
		row.Status("the manager does not answer; trying again")
	}
}

// showCopying shows which images lack a second copy, if any do.
func (p *progressTable) showCopying(problem string) {
	if p == nil || problem == "" {
		return
	}
	if p.copying == nil {
		p.copying = p.printer.StartQuietly("Second copy")
	}
	p.copying.Status("%s", problem)
}

// close removes the rows that are left.
func (p *progressTable) close() {
	if p == nil {
		return
	}
	for _, row := range p.rows {
		row.End("")
	}
	if p.copying != nil {
		p.copying.End("")
	}
}

// describeHookWait returns which pre_start hook or dependency a service waits for, or how its hook has failed.
func describeHookWait(steps shoalapi.Steps) string {
	if len(steps.Steps) == 0 {
		return "waits for " + cmp.Or(text.List(steps.WaitsFor), "its pre_start hooks")
	}

	step := lastHook(steps)
	where := ""
	if step.Node != "" {
		where = " on " + step.Node
	}

	switch {
	case step.Failure != "":
		return fmt.Sprintf("pre_start %s failed%s: %s", step.Command, where, step.Failure)
	case step.Waiting != "":
		return fmt.Sprintf("pre_start %s waits: %s", step.Command, step.Waiting)
	}
	return fmt.Sprintf("pre_start %s is %s%s", step.Command, step.State, where)
}

// countRunning returns "2/3" for a service that should have three tasks, of which two run with its spec.
func countRunning(s *swarm.Service, tasks []swarm.Task) (count string, all bool) {
	running := countRunningTasks(tasks)
	wanted := cmp.Or(s.ServiceStatus, &swarm.ServiceStatus{}).DesiredTasks
	return fmt.Sprintf("%d/%d", running, wanted), running >= wanted
}

func countRunningTasks(tasks []swarm.Task) (running uint64) {
	for _, t := range tasks {
		if t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning {
			running++
		}
	}
	return running
}

// describeResult describes a service that has converged.
func describeResult(s *swarm.Service, tasks []swarm.Task) string {
	count, _ := countRunning(s, tasks)
	hasCompleted := slices.ContainsFunc(tasks, func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateComplete
	})

	switch {
	case cluster.Scheduled(&s.Spec) && s.Spec.Labels[cluster.LabelSuspend] == "true":
		return "suspended"
	case cluster.Scheduled(&s.Spec):
		return "scheduled"
	case cluster.IsJob(&s.Spec), hasCompleted && !status.RestartsAlways(s) && strings.HasPrefix(count, "0/"):
		return "completed"
	case s.Spec.Mode.Global != nil && count == "0/0":
		return count + columnGap + "no node suits it"
	}
	return count
}

// describeProgress describes a service that is not up yet, by the task that has changed last among those that do not
// run. It leaves the reasons out if findings are shown below it.
func describeProgress(s *swarm.Service, tasks []swarm.Task, hasFindings bool) string {
	count, all := countRunning(s, tasks)
	switch {
	case cluster.RoomWait(s.UpdateStatus) != "" && !hasFindings:
		return count + columnGap + "waits for room: " + cluster.RoomWait(s.UpdateStatus)
	case status.HasUpdateState(s, swarm.UpdateStateRollbackStarted):
		return count + columnGap + "rolling back"
	case status.HasUpdateState(s, swarm.UpdateStateRollbackCompleted):
		return count + columnGap + "rolled back"
	case all && cluster.IsJob(&s.Spec):
		return count
	case all:
		return count + columnGap + "must stay up for " + progress.Seconds(status.MonitorPeriod(s))
	case hasFindings:
		return count
	}

	tasks = slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool {
		return t.Status.State == swarm.TaskStateRunning || t.Status.State == swarm.TaskStateShutdown
	})
	if len(tasks) == 0 {
		return count
	}

	// An exit explains more than the state of the task that waits to replace it.
	failed := slices.DeleteFunc(slices.Clone(tasks), func(t swarm.Task) bool {
		return t.Status.Err == "" && !status.HasExited(s, t)
	})
	if len(failed) > 0 {
		tasks = failed
	}

	t := slices.MaxFunc(tasks, func(a, b swarm.Task) int { return a.Status.Timestamp.Compare(b.Status.Timestamp) })
	return count + columnGap + describeState(s, t)
}

// describeState returns why a task does not run.
func describeState(s *swarm.Service, t swarm.Task) string {
	switch {
	case t.Status.Err != "", status.HasExited(s, t):
		return status.DescribeExit(s, t)
	case t.Status.State == swarm.TaskStateReady:
		return "stopping an old task"
	case t.Status.State == swarm.TaskStateStarting && cluster.HasHealthCheck(&s.Spec):
		return "has yet to pass its health check"
	}
	return cmp.Or(t.Status.Message, string(t.Status.State))
}

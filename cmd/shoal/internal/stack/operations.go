package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/wait"
)

// The leader plans and runs each start, stop, restart and removal. The client sends the request, prints the plan's
// findings and then each step as it is made. An interrupt ends only the printing.

// operationRetry is the pause before the next request for an operation's progress, if the last one had no answer.
const operationRetry = 200 * time.Millisecond

// operator sends the operations on one stack.
type operator struct {
	cli   *dryrun.Cli
	stack string
}

// plan returns what an operation would do.
func (o operator) plan(ctx context.Context, r shoalapi.OperationRequest) (shoalapi.OperationPlan, error) {
	r.OnlyPlans = true
	return o.send(ctx, r)
}

func (o operator) send(ctx context.Context, r shoalapi.OperationRequest) (plan shoalapi.OperationPlan, _ error) {
	if !r.OnlyPlans {
		if err := checkUpgrade(ctx, o.cli); err != nil {
			return plan, fmt.Errorf("%w\nMeanwhile, 'shoal service scale' stops and starts a service", err)
		}
	}

	err := daemon.SendJSON(ctx, o.cli, http.MethodPost, shoalapi.PathStackOperations.For(o.stack), r, &plan)
	refused := daemon.FindingsOf(err)
	advisesDeploy := func(f shoalapi.PlanFinding) bool { return f.Remedy.Action == shoalapi.ActionDeploy }
	if slices.ContainsFunc(slices.Concat(plan.Findings, refused), advisesDeploy) {
		_, _ = observe.Inspect(ctx, o.cli, o.stack) // it tells the advice which files the stack was deployed from
	}

	if len(refused) > 0 {
		return plan, explainRefusal(r.Kind, refused)
	}
	return plan, daemon.WithoutPreamble(err)
}

// run begins an operation that asks no question, and waits for its end.
func (o operator) run(ctx context.Context, r shoalapi.OperationRequest) error {
	plan, err := o.send(ctx, r)
	if err != nil {
		return err
	}

	o.printWarnings(plan.Findings)
	printNotes(o.cli.Err(), plan.Findings)
	return o.follow(ctx, plan)
}

// printWarnings prints the findings that are more than notes.
func (o operator) printWarnings(findings []shoalapi.PlanFinding) {
	for _, f := range findings {
		if f.Severity != shoalapi.SeverityNote {
			printFinding(o.cli.Err(), "WARNING: ", f)
		}
	}
}

// isForQuestion reports whether a note only helps a user to answer the question before a removal.
func isForQuestion(f shoalapi.PlanFinding) bool {
	return f.Code == check.KeptVolumes || f.Code == check.LostRevisions
}

func printNotes(w io.Writer, findings []shoalapi.PlanFinding) {
	for _, f := range findings {
		if f.Severity == shoalapi.SeverityNote && !isForQuestion(f) {
			printFinding(w, "", f)
		}
	}
}

func printFinding(w io.Writer, prefix string, f shoalapi.PlanFinding) {
	lines := strings.Split(prefix+f.Text, "\n")
	if f.Remedy.Text != "" {
		lines = append(lines, "  "+f.Remedy.Text)
	}
	if command := remedyCommands[f.Remedy.Action]; command != "" {
		lines = append(lines, "  "+strings.Join(append([]string{command}, f.Remedy.Targets...), " "))
	}
	if f.Remedy.Allow != "" && f.Severity == shoalapi.SeverityRefusal {
		lines = append(lines, "  If you mean it, add --allow "+f.Remedy.Allow)
	}

	for _, line := range lines {
		fmt.Fprintln(w, progress.Wrap(line, "  "))
	}
}

// remedyCommands has the purpose of each action, and the command that its targets complete.
var remedyCommands = map[shoalapi.RemedyAction]string{
	shoalapi.ActionUnprotect:       "To end its protection: shoal stack unprotect",
	shoalapi.ActionDeploy:          "To deploy: shoal deploy",
	shoalapi.ActionRunJob:          "To run it: shoal service run",
	shoalapi.ActionRemoveSecret:    "To delete it: shoal secret rm",
	shoalapi.ActionRemoveVariables: "To delete them: shoal env rm --all -p",
	shoalapi.ActionEndRestriction:  "To end it: shoal stack restrictions --end",
	shoalapi.ActionEndMaintenance:  "To end the maintenance: shoal stack maintenance --off",
}

// explainRefusal returns the error of an operation that these findings refuse.
func explainRefusal(kind cluster.OperationAction, refused []shoalapi.PlanFinding) error {
	var message strings.Builder
	for _, f := range refused {
		printFinding(&message, "", f)
	}

	if kind == cluster.OperationRemove {
		return errors.New(message.String() + "Nothing was removed")
	}
	return errors.New(message.String() + "Nothing was changed")
}

// follow prints an operation's steps as the leader makes them, until the operation has ended.
func (o operator) follow(ctx context.Context, plan shoalapi.OperationPlan) error {
	ctx, closeConnections := daemon.KeepConnections(ctx, o.cli.Client())
	defer closeConnections()

	steps, now, printed := slices.Concat(plan.Stages...), plan.Progress, 0
	for {
		made := min(now.Made, len(steps))
		o.printSteps(steps[printed:max(printed, made)])
		printed = max(printed, made)
		if now.HasEnded {
			return o.reportEnd(now)
		}

		last := now.WaitsFor
		var err error
		now, err = o.awaitProgress(ctx, plan.ID, printed)
		if err != nil {
			return err
		}

		// An answer without a new step has come after a long wait.
		if !now.HasEnded && now.Made == printed && now.WaitsFor != last && o.cli.Err().IsTerminal() {
			fmt.Fprintln(o.cli.Err(), progress.Wrap("Waiting: "+now.WaitsFor, "  "))
		}
	}
}

// detach prints the steps that the request itself has made, and returns their errors.
func (o operator) detach(plan shoalapi.OperationPlan) error {
	steps := slices.Concat(plan.Stages...)
	o.printSteps(steps[:min(plan.Progress.Made, len(steps))])
	if plan.Progress.Failure != "" {
		return errors.New(daemon.PrintableLines(plan.Progress.Failure))
	}
	return nil
}

// awaitProgress returns when an operation has made more steps, has ended, or has waited a while. It outlasts an
// election, and a daemon's restart.
func (o operator) awaitProgress(ctx context.Context, id string, made int) (now shoalapi.OperationProgress, _ error) {
	query := url.Values{"operation": {id}, "made": {strconv.Itoa(made)}}
	path := shoalapi.PathStackOperations.For(o.stack) + "?" + query.Encode()

	for giveUpAt := time.Now().Add(shoalapi.MaxOperationWait + daemon.MaxSilence); ; {
		request, cancel := context.WithDeadline(ctx, giveUpAt)
		_, err := daemon.GetJSON(request, o.cli, path, &now)
		cancel()

		switch {
		case err == nil:
			return now, nil
		case ctx.Err() != nil:
			fmt.Fprintf(o.cli.Err(), "The swarm goes on without this command: see 'shoal status %s'.\n", o.stack)
			return now, context.Cause(ctx)
		case errdefs.IsNotFound(err):
			return now, fmt.Errorf("the swarm no longer knows how this command has ended: see 'shoal status %s'",
				o.stack)
		case errdefs.IsPermissionDenied(err), errdefs.IsUnauthorized(err), time.Now().After(giveUpAt):
			return now, fmt.Errorf("%w\nThe swarm may go on without this command: see 'shoal status %s'", err, o.stack)
		}
		_ = wait.Sleep(ctx, operationRetry) // the next request sees the end of ctx
	}
}

func (o operator) reportEnd(end shoalapi.OperationProgress) error {
	if len(end.DownNodes) > 0 {
		fmt.Fprintf(o.cli.Err(), "WARNING: did not wait for tasks on nodes that are down; "+
			"they will stop when their node is back: %s\n", daemon.Printable(strings.Join(end.DownNodes, ", ")))
	}
	if end.Failure != "" {
		return errors.New(daemon.PrintableLines(end.Failure))
	}
	return nil
}

var stepVerbs = map[cluster.OperationAction]string{
	cluster.OperationStart:   "Starting",
	cluster.OperationStop:    "Stopping",
	cluster.OperationRestart: "Restarting",
}

// printSteps prints the lines of Docker's `stack rm` for a removal, and otherwise the names of the Compose file.
func (o operator) printSteps(steps []cluster.OperationStep) {
	for _, step := range steps {
		name := daemon.Printable(step.Name)
		switch {
		case step.Action == cluster.OperationAwait, step.Action == cluster.OperationKeep:
		case step.Object == cluster.KindStack && step.Action == cluster.OperationStart:
			fmt.Fprintln(o.cli.Err(), "Waking stack", name)
		case step.Object == cluster.KindStack: // no user has made the configs that hold the stack's history
		case step.Object == cluster.KindFollow:
			fmt.Fprintln(o.cli.Out(), "Unfollowing", name)
		case step.Object == cluster.KindPreview:
			fmt.Fprintln(o.cli.Out(), "Removing preview", name, "with its volumes")
		case step.Object == cluster.KindVolume && o.cli.InDryRun(): // the copy of the swarm has no volumes
			dryrun.Note(o.cli, "- volume "+name+" on "+daemon.Printable(step.Node))
		case step.Object == cluster.KindVolume:
			fmt.Fprintln(o.cli.Out(), "Removing volume", name, "on", daemon.Printable(step.Node))
		case step.Action == cluster.OperationRemove:
			fmt.Fprintln(o.cli.Out(), "Removing", step.Object, name)
		default:
			fmt.Fprintln(o.cli.Out(), stepVerbs[step.Action], strings.TrimPrefix(name, o.stack+"_"))
		}
	}
}

// listPlanned returns the full names of the services that a plan changes.
func listPlanned(plan shoalapi.OperationPlan) (names []string) {
	for _, step := range slices.Concat(plan.Stages...) {
		if step.Object == cluster.KindService {
			names = append(names, step.Name)
		}
	}
	return slices.Sorted(slices.Values(names))
}

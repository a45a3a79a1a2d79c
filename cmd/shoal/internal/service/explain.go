package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/tasklog"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

func newExplainCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "explain [OPTIONS] SERVICE",
		Short: "Explain the placement, delays and failures of a service's tasks",
		Long: `Show what is wrong with a service, where the scheduler would place its next
task, how each node scored, which nodes are ruled out and why, why tasks are
pending, and which tasks failed recently.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runExplain(cmd.Context(), dockerCLI, args[0], format)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func runExplain(ctx context.Context, dockerCLI command.Cli, name, format string) error {
	e, body, err := fetchExplanation(ctx, dockerCLI, name)
	if err != nil {
		return err
	}

	if e.Canary != nil { // only the leader has the counts
		e.Canary, err = canary.Fetch(ctx, dockerCLI, name)
		if err != nil {
			return err
		}
		body, _ = json.Marshal(e) // plain data
	}

	printText := func(w io.Writer) {
		printDiagnosis(w, e, tasklog.ReadCause(ctx, dockerCLI.Client(), e.Findings))
		printExplanation(w, e, time.Now())
	}
	return daemon.Print(dockerCLI, format, body, printText, e)
}

// fetchExplanation returns a service's explanation, both decoded and as raw JSON.
func fetchExplanation(ctx context.Context, dockerCLI command.Cli, name string) (*cluster.Explanation, []byte, error) {
	var e cluster.Explanation
	path := shoalapi.PathServiceExplain.For(name)
	body, err := daemon.GetJSON(ctx, dockerCLI, path, &e)
	return &e, body, err
}

// printDiagnosis prints the findings, except those that the list of waiting tasks has word for word, and then the
// excerpt of a task's log, which may be "".
func printDiagnosis(w io.Writer, e *cluster.Explanation, log string) {
	var lines []string
	for _, f := range e.Findings {
		isListed := slices.ContainsFunc(e.Waiting, func(tasks cluster.WaitingTasks) bool { return tasks.Reason == f.Message })
		if !isListed {
			lines = append(lines, progress.Wrap("  "+f.String(), "    "))
		}
	}

	if len(lines) > 0 {
		fmt.Fprintf(w, "Diagnosis:\n%s\n%s\n", strings.Join(lines, "\n"), log)
	}
}

func printExplanation(w io.Writer, e *cluster.Explanation, now time.Time) {
	t := daemon.NewTable(w, 6)
	if len(e.Nodes) == 0 { // every swarm has a node, so the list was withheld
		fmt.Fprintln(t, "The nodes' ranks are not shown: that requires the viewer role for all stacks.")
	} else {
		fmt.Fprintln(t, "NODE\tRANK\tOF SERVICE\tOF ALL\tSPREAD\tWHY NOT")
	}
	for _, n := range e.Nodes {
		rank, why := fmt.Sprint(n.Rank), n.Refusal
		if n.Rank == 0 {
			rank = "-"
		}

		if n.Score.Avoided {
			why = strings.TrimPrefix(why+"; last resort: "+fmt.Sprint(n.Score.Failures)+" failures in 5 minutes", "; ")
		}
		if limits := n.Score.UnsupportedLimits; len(limits) > 0 {
			why = strings.TrimPrefix(why+"; cannot limit "+strings.Join(limits, ", "), "; ")
		}

		var spread []string
		for _, g := range n.Score.Spread {
			spread = append(spread, fmt.Sprintf("%s=%s: %d", g.Label, g.Value, g.Tasks))
		}

		fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%s\t%s\n",
			cmp.Or(n.Hostname, n.ID), rank, n.Score.Own, n.Score.Tasks, strings.Join(spread, ", "), why)
	}

	_ = t.Flush() // w is a buffer
	if e.Canary != nil {
		fmt.Fprintf(w, "\nCanaries:\n  %s\n", strings.Join(canary.Explain(e.Canary), "\n  "))
	}

	if e.Sleep != "" {
		fmt.Fprintf(w, "\nSleep:\n%s\n", progress.Wrap("  The stack is "+e.Sleep+".", "  "))
	}

	if len(e.Data) > 0 {
		fmt.Fprintf(w, "\nData:\n  %s\n", strings.Join(e.Data, "\n  "))
	}

	if len(e.Image) > 0 {
		fmt.Fprintf(w, "\nImage:\n  %s\n", strings.Join(e.Image, "\n  "))
	}

	if len(e.Waiting) > 0 {
		fmt.Fprintln(w, "\nWaiting:")
	}

	for _, r := range e.Waiting {
		fmt.Fprintf(w, "  %s: %s\n", text.Count(len(r.Tasks), "task"), r.Reason)
	}

	if len(e.Failures) > 0 {
		fmt.Fprintln(w, "\nFailures:")
	}

	for _, f := range e.Failures {
		where := f.Hostname
		if where == "" {
			where = f.NodeID
		}

		fmt.Fprintf(w, "  %s: %s on %s, last %s ago",
			text.Count(f.Count, "task"), f.State, where, units.HumanDuration(now.Sub(f.Last)))
		if f.ExitCode != 0 {
			fmt.Fprintf(w, ", exit code %d", f.ExitCode)
		}

		fmt.Fprintf(w, ": %s\n", f.Err)
	}
}

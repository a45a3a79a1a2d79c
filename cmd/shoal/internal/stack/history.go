package stack

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newHistoryCommand(dockerCLI command.Cli) *cobra.Command {
	var show int
	var commit string
	cmd := managerCommand(&cobra.Command{
		Use:   "history [OPTIONS] STACK",
		Short: "List the revisions of a stack",
		Long: `List the revisions of a stack, newest first.

Each deploy or rollback that changes the stack creates a revision. Ten are
kept, and always the last two that were live. Checkpoints of the stack's volumes
and their newest backups are listed below the revisions.

For a stack that deploys from Git, --log prints the log of a commit, including
its builds. Shoal keeps the logs of the last ten attempts, also of failed ones.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("log") {
				return showCommitLog(cmd.Context(), dockerCLI, args[0], commit)
			}
			if show != 0 {
				return showFiles(cmd.Context(), dockerCLI, args[0], show)
			}

			stack, err := deploy.Inspect(cmd.Context(), dockerCLI, args[0])
			if err == nil || errdefs.IsNotFound(err) {
				defer noteFailedCommits(cmd.Context(), dockerCLI, args[0])
			}
			if len(stack.Revisions) == 0 || err != nil {
				return cmp.Or(err, deployed.NoRevisionsError(args[0]))
			}

			err = printHistory(dockerCLI.Out(), stack.Revisions)
			printCheckpoints(dockerCLI.Err(), args[0], stack.Checkpoints)
			volume.PrintLastBackups(cmd.Context(), dockerCLI, args[0], stack.Services)

			latest := deployed.Latest(stack)
			if latest.State == cluster.RevisionRolling {
				latest.Reason = cmp.Or(latest.Reason, "it is being rolled out")
			}
			if latest.Reason != "" { // scripts count the table's lines
				line := fmt.Sprintf("Revision %d: %s", latest.Number, daemon.PrintableLines(latest.Reason))
				fmt.Fprintln(dockerCLI.Err(), progress.Wrap(line, "  "))
			}
			return err
		},
	})
	cmd.Flags().IntVar(&show, "show", 0, "Print the Compose files of a revision")
	cmd.Flags().StringVar(&commit, "log", "", "Print the deploy log of a `commit`, and follow it while it runs")
	cmd.MarkFlagsMutuallyExclusive("show", "log")
	return cmd
}

func printHistory(out io.Writer, all []shoalapi.StackRevision) error {
	w := tabwriter.NewWriter(out, 10, 1, 3, ' ', 0)
	fmt.Fprint(w, "REVISION\tCREATED\tSERVICES\tFILES")
	separator := "\t"
	hasCommits := slices.ContainsFunc(all, func(r shoalapi.StackRevision) bool { return r.Commit != nil })
	if hasCommits {
		fmt.Fprint(w, "\tCOMMIT")
		separator = " "
	}

	fmt.Fprintln(w)
	for _, r := range slices.Backward(all) {
		age := units.HumanDuration(time.Since(r.CreatedAt))
		fmt.Fprintf(w, "%d\t%s ago\t%d\t%d", r.Number, age, r.Services, r.Files)

		note := describeState(r.Outcome)
		if hasCommits {
			commit := cmp.Or(r.Commit, &cluster.Commit{ID: "-"})
			fmt.Fprint(w, "\t", commit.ShortID())
			note = cmp.Or(note, shortenSubject(commit.Subject))
		}
		if note != "" {
			fmt.Fprint(w, separator, note)
		}

		fmt.Fprintln(w)
	}

	return w.Flush()
}

// describeState returns the note on a revision that was not live, or is on its way.
func describeState(o cluster.Outcome) string {
	switch {
	case o.State == cluster.RevisionRolling && o.Reason == "": // the line below the table says so
		return ""
	case o.State != "" && !o.State.HasEnded():
		return "(" + string(o.State) + ")"
	case o.State == cluster.RevisionFailed && o.WasLive:
		return "(failed)"
	case o.WasLive, o.WasWritten:
		return ""
	}
	return "(did not go live)"
}

// shortenSubject cuts a commit's subject to what fits into a line of the history.
func shortenSubject(subject string) string {
	const width = 18
	letters := []rune(daemon.Printable(subject))
	if len(letters) > width {
		letters = append(letters[:width-1], '…')
	}
	return string(letters)
}

func showFiles(ctx context.Context, dockerCLI command.Cli, stack string, number int) error {
	r, err := deployed.Revision(ctx, dockerCLI.Client(), stack, number)
	if err != nil {
		return err
	}
	if len(r.Files) == 0 {
		return fmt.Errorf("revision %d of stack %s was not made from files", number, stack)
	}

	for _, f := range slices.Concat(r.Files, r.Attachments) {
		fmt.Fprintf(dockerCLI.Out(), "# %s\n%s", f.Name, f.Text)
	}

	return nil
}

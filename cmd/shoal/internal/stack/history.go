package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

func newHistoryCommand(dockerCLI command.Cli) *cobra.Command {
	var show int
	var commit string
	cmd := managerCommand(&cobra.Command{
		Use:   "history [OPTIONS] STACK",
		Short: "List a stack's revisions and restore points",
		Long: `List the revisions of a stack and the versions of its data, newest first.

Each deploy or rollback that changes the stack creates a revision. Ten are
kept, and always the last two that were live.

The indented lines are restore points: checkpoints, data that was set aside, and
the newest backup. 'stack rollback --with-data --to NAME' restores any of them.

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

			stack, err := observe.Inspect(cmd.Context(), dockerCLI, args[0])
			if len(stack.Revisions) == 0 || err != nil {
				return cmp.Or(err, deployed.NoRevisionsError(args[0]))
			}

			err = printTimeline(dockerCLI.Out(), stack, time.Now())
			printWaysBack(dockerCLI.Err(), args[0], stack)

			latest := deployed.Latest(stack)
			if latest.State == cluster.RevisionRolling {
				latest.Reason = cmp.Or(latest.Reason, "it is being rolled out")
			}
			if latest.Reason != "" { // it is no part of the list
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

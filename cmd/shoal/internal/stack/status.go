package stack

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/observe"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newStatusCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var report observe.Report
	var showsAdvice bool
	cmd := managerCommand(&cobra.Command{
		Use:   "status [OPTIONS] STACK",
		Short: "Show the state of this folder's stack",
		Long: `Show what is wrong with a stack, its latest revision, its services with their
addresses, and its volumes with their last backups.

The exit code is 1 if that revision or a service has failed, while a service
that should serve does not or fails most of its requests, while a route's
labels block it, while a failed start leaves it stopped, while restored data
lacks migrations, and while the swarm has no leader. Alerts and a scheduled
job's failed run are shown, but do not change the exit code.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			ctx, closeConnections := daemon.KeepConnections(cmd.Context(), dockerCLI.Client())
			defer closeConnections()

			// Otherwise each request would print its own warning into the tables.
			ctx, staleWarning := daemon.RecordStale(ctx)

			report.Stack = args[0]
			survey, err := observe.ReadStatus(ctx, dockerCLI, args[0])
			if err != nil {
				return err
			}

			excuseProfiles(ctx, dockerCLI, args[0], survey.ChangesByHand)
			survey.IsStale = staleWarning.Load() != nil
			if wantsJSON(cmd) {
				err = reportStatus(ctx, dockerCLI, args[0], survey, &report)
			} else {
				err = printStatus(ctx, dockerCLI, args[0], survey, showsAdvice)
			}

			if warning := staleWarning.Load(); warning != nil {
				return errors.Join(err, errUnconfirmed(args[0], *warning))
			}
			return err
		},
	})

	cmd.Flags().BoolVar(&showsAdvice, "advice", false, "Also show what you could set up to make the stack safer")
	checkRoleFirst(cmd, dockerCLI, cluster.RoleViewer)
	defaultToFolder(cmd, dockerCLI)
	addJSONFormat(cmd, dockerCLI, &report)
	return cmd
}

// excuseProfiles keeps the removed services of a profile from counting as down. They are optional, and a deploy without
// their profile does not bring them back.
func excuseProfiles(ctx context.Context, dockerCLI *dryrun.Cli, stack string, changes []shoalapi.HandChange) {
	if !slices.ContainsFunc(changes, func(c shoalapi.HandChange) bool { return c.IsDown }) {
		return
	}

	p := &project{cli: dockerCLI, name: stack}
	outline, _ := p.readDeployedOutline(ctx) // without the files, every service counts
	for i, c := range changes {
		changes[i].IsDown = c.IsDown && !outline.HasProfile(p.shorten(c.Service))
	}
}

// errUnconfirmed is the verdict without a leader, when a service may have failed without anybody recording that.
func errUnconfirmed(stack, warning string) error {
	return fmt.Errorf("the state of stack %s is not confirmed:\n%s.\nFor what to do, run: shoal swarm health",
		stack, progress.Wrap("  "+daemon.Printable(warning), "  "))
}

func reportStatus(
	ctx context.Context,
	dockerCLI *dryrun.Cli,
	stack string,
	survey *observe.Status,
	report *observe.Report,
) error {
	if len(survey.Services) == 0 && len(survey.Revisions) == 0 {
		return errNotDeployed(stack)
	}

	survey.HideHookArguments()
	survey.AskWhyAwake(ctx, dockerCLI)
	*report = survey.Report(ctx, dockerCLI)
	return survey.Verdict(ctx, dockerCLI)
}

func printStatus(
	ctx context.Context, dockerCLI *dryrun.Cli, stack string, survey *observe.Status, showsAdvice bool,
) error {
	previews, _ := listPreviews(ctx, dockerCLI, stack) // the status is useful without them
	if len(survey.Services) == 0 && len(survey.Revisions) == 0 {
		printPreviews(dockerCLI.Out(), previews)
		return errNotDeployed(stack)
	}

	survey.HideHookArguments()
	survey.AskWhyAwake(ctx, dockerCLI)
	survey.Print(ctx, dockerCLI)
	if err := volume.PrintSummary(ctx, dockerCLI, survey.UsesVolume); err != nil {
		return fmt.Errorf("listing the volumes of stack %s: %w", stack, err)
	}

	printPreviews(dockerCLI.Out(), previews)
	if len(previews) == 0 || previews[0].ID != stack {
		printAdvice(ctx, dockerCLI, stack, survey, showsAdvice)
		if len(survey.Unmigrated) == 0 { // or the repetition of the migrations would pass for a changed file
			warnOfFolderDrift(ctx, dockerCLI, stack)
		}
	}
	return survey.Verdict(ctx, dockerCLI)
}

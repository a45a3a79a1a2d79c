package service

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	servicecli "github.com/docker/cli/cli/command/service"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/canary"
	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newPromoteCommand(dockerCLI command.Cli) *cobra.Command {
	var detach, quiet bool
	cmd := &cobra.Command{
		Use:   "promote [OPTIONS] SERVICE [SERVICE...]",
		Short: "Roll out the canary version of a service",
		Long: `End the canary phase of a service, and update all its tasks to the canaries'
version. To remove the canaries instead, use 'service rollback'.

The exit code is 0 only if the update has completed.`,
		Args: cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runPromote(cmd.Context(), dockerCLI, args, detach, quiet)
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false,
		"Exit immediately instead of waiting for the service to converge")
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Suppress progress output")
	return cmd
}

func runPromote(ctx context.Context, dockerCLI command.Cli, names []string, detach, quiet bool) error {
	var promoted []string
	var errs []error
	for _, name := range names {
		resp, err := daemon.Do(ctx, dockerCLI, http.MethodPost, shoalapi.PathServicePromote.For(name), "", nil)
		if err != nil {
			errs = append(errs, err)
			continue
		}

		resp.Body.Close()
		fmt.Fprintln(dockerCLI.Out(), name)
		promoted = append(promoted, name)
	}

	for _, name := range promoted {
		if detach {
			break
		}

		err := awaitPromoted(ctx, dockerCLI, name, quiet)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", name, err))
		}
	}

	return errors.Join(errs...)
}

// awaitPromoted waits for the rollout. Unlike docker/cli's wait alone, it fails if that is rolled back.
func awaitPromoted(ctx context.Context, dockerCLI command.Cli, name string, quiet bool) error {
	if err := servicecli.WaitOnService(ctx, dockerCLI, name, quiet); err != nil {
		return err
	}
	return canary.CheckNotRolledBack(ctx, dockerCLI, name)
}

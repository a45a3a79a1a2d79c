package policy

import (
	"context"
	"errors"
	"fmt"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

func newApplyCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "apply [OPTIONS] PATTERN|STACK",
		Short: "Apply a policy to existing services",
		Long: `Update the services that do not have their policy's settings yet. Each service
gets a normal rolling update, including its pre-start hooks and canaries. The
command does not wait for the updates to finish.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return runApply(cmd.Context(), dockerCLI, args[0]) },
	}
}

func runApply(ctx context.Context, dockerCLI command.Cli, stacks string) error {
	p, err := fetchCovering(ctx, dockerCLI, stacks)
	if err != nil {
		return err
	}

	var errs []error
	hasUpdated := false
	for _, s := range listOutside(p) {
		if stacks != p.Stacks && !cluster.OperatorOf(stacks).Covers(s.Stack) {
			continue
		}

		if err := updateService(ctx, dockerCLI.Client(), s.Name); err != nil {
			errs = append(errs, errors.New(progress.Wrap(daemon.Printable(s.Name+": "+err.Error()), "  ")))
			continue
		}

		fmt.Fprintln(dockerCLI.Out(), "Updating service", s.Name)
		hasUpdated = true
	}

	switch {
	case dryrun.IsActive(dockerCLI):
	case hasUpdated:
		printNote(dockerCLI, "'shoal policy inspect' names a service until its old tasks have ended.")
	case len(errs) == 0:
		printNote(dockerCLI, "No service of %s is outside the policy.", stacks)
	}
	return errors.Join(errs...)
}

// updateService sends a service's spec back, to which the manager adds the policy's settings.
func updateService(ctx context.Context, api client.APIClient, name string) error {
	found, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}

	s := found.Service
	if s.JobStatus != nil && !cluster.Scheduled(&s.Spec) {
		return fmt.Errorf("an update runs this job again: if it may, run 'shoal service update %s'", name)
	}

	_, err = api.ServiceUpdate(ctx, s.ID, client.ServiceUpdateOptions{Version: s.Version, Spec: s.Spec})
	return err
}

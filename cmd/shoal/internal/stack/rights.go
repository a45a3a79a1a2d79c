package stack

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/deployed"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/internal/cluster"
)

// neededRoles holds the subcommands of `stack` to which another's stack would look empty. Deploys check for themselves.
var neededRoles = map[string]cluster.Role{
	"diff":     cluster.RoleOperator,
	"history":  cluster.RoleViewer,
	"logs":     cluster.RoleViewer,
	"ps":       cluster.RoleViewer,
	"rm":       cluster.RoleOperator,
	"rollback": cluster.RoleOperator,
	"services": cluster.RoleViewer,
}

// checkRoleFirst makes a subcommand of `stack` fail for a stack for which the user lacks the role.
func checkRoleFirst(sub *cobra.Command, cli command.Cli, role cluster.Role) {
	run := sub.RunE
	sub.RunE = func(cmd *cobra.Command, args []string) error {
		stacks := args[:1]
		if cmd.Name() == "rm" {
			stacks = args
		}

		if err := daemon.CheckRole(cmd.Context(), cli, role, stacks...); err != nil {
			return err
		}
		return run(cmd, args)
	}
}

// checkRightsFirst makes `stack rm` remove nothing if the swarm refuses a part of it. docker/cli goes on after a
// refusal, and would leave half a stack.
func checkRightsFirst(rm *cobra.Command, cli *dryrun.Cli) {
	run := rm.RunE
	rm.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkRemoval(cmd.Context(), cli, args); err != nil {
			return err
		}

		if isDelegated := cmd.CalledAs() == ""; !isDelegated { // `compose down` has warned before its question
			for _, stack := range args {
				warnOfAdminSettings(cmd.Context(), cli, stack, nil)
			}
		}
		return run(cmd, args)
	}
}

// warnOfAdminSettings warns an operator of the services that they may remove, but not create again: what an admin has
// allowed ends with the service. isRemoved is nil if the whole stack goes.
func warnOfAdminSettings(ctx context.Context, cli *dryrun.Cli, stack string, isRemoved func(service string) bool) {
	if cli.InDryRun() || len(daemon.FetchGrants(ctx, cli)) == 0 || mayBePreview(ctx, cli, stack) {
		return
	}

	var refusals []string
	_ = cli.CheckRights(ctx, func() error { // the removal reports its own errors
		api := cli.Client()
		services, err := deployed.Services(ctx, api, stack)
		for _, s := range services {
			if isRemoved != nil && !isRemoved(s.Spec.Name) {
				continue
			}
			if _, err := api.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{}); err != nil {
				refusals = nil // nothing will be removed
				return err
			}

			_, err := api.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: s.Spec})
			if errdefs.IsPermissionDenied(err) {
				refusals = append(refusals, strings.TrimPrefix(err.Error(), "Error response from daemon: "))
			}
		}
		return err
	})

	for _, refusal := range refusals {
		fmt.Fprintln(cli.Err(), "WARNING: after the removal you cannot deploy this again:", daemon.Printable(refusal))
	}
}

// checkRemoval returns an error if the swarm would refuse a part of the stacks' removal.
func checkRemoval(ctx context.Context, cli *dryrun.Cli, stacks []string) error {
	var refusal error
	_ = cli.CheckRights(ctx, func() error { // the removal reports all other errors
		refusal = tryRemoval(ctx, cli.Client(), stacks)
		return refusal
	})

	if refusal != nil {
		return fmt.Errorf("%w\nNothing was removed", refusal)
	}
	return nil
}

// tryRemoval removes the stacks' objects in a dry run, and returns the first refusal that a role or a safety check
// causes. An object that is still in use is no reason to keep the services.
func tryRemoval(ctx context.Context, api client.APIClient, stacks []string) (refusal error) {
	note := func(_ any, err error) {
		if refusal == nil && errdefs.IsPermissionDenied(err) {
			refusal = err
		}
	}

	for _, stack := range stacks {
		services, _ := api.ServiceList(ctx, client.ServiceListOptions{Filters: deployed.Filter(stack)})
		for _, s := range services.Items {
			_, err := api.ServiceRemove(ctx, s.ID, client.ServiceRemoveOptions{})
			if errdefs.IsPermissionDenied(err) || errdefs.IsInvalidArgument(err) { // a failed precondition is a 400 too
				return cmp.Or(refusal, err)
			}
		}

		secrets, _ := api.SecretList(ctx, client.SecretListOptions{Filters: deployed.Filter(stack)})
		for _, s := range secrets.Items {
			note(api.SecretRemove(ctx, s.ID, client.SecretRemoveOptions{}))
		}

		configs, _ := api.ConfigList(ctx, client.ConfigListOptions{Filters: deployed.Filter(stack)})
		for _, c := range configs.Items {
			note(api.ConfigRemove(ctx, c.ID, client.ConfigRemoveOptions{}))
		}

		networks, _ := api.NetworkList(ctx, client.NetworkListOptions{Filters: deployed.Filter(stack)})
		for _, n := range networks.Items {
			note(api.NetworkRemove(ctx, n.ID, client.NetworkRemoveOptions{}))
		}
	}

	return refusal
}

package stack

import (
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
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

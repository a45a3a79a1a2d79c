package team

import (
	"context"
	"fmt"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newSecondFactorCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "2fa",
		Short: "Manage two-factor authentication for passwords",
		Args:  cli.NoArgs,
		RunE:  command.ShowHelp(dockerCLI.Err()),
	}

	cmd.AddCommand(&cobra.Command{
		Use:   "require",
		Short: "Require a second factor from every user with a password",
		Long: `Require a second factor from every user with a password. Users who have none
are signed out, and must set one up when they next sign in. Tokens and single
sign-on are not affected.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return changeSecondFactors(cmd.Context(), dockerCLI, shoalapi.PathTeamFactorPolicy,
				cluster.SecondFactorPolicy{Required: true}, "Every password now needs a second factor.")
		},
	}, &cobra.Command{
		Use:   "optional",
		Short: "Let each user decide whether to use a second factor",
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return changeSecondFactors(cmd.Context(), dockerCLI, shoalapi.PathTeamFactorPolicy,
				cluster.SecondFactorPolicy{}, "A second factor is optional. Users who have one keep it.")
		},
	}, &cobra.Command{
		Use:   "reset USER",
		Short: "Remove a user's second factor and recovery codes",
		Long: `Remove a user's second factor and recovery codes, and end the user's sessions.
The password stays, and is then enough to sign in or to set up a new factor. If
the password may be stolen too, run 'shoal console user reset' first.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return changeSecondFactors(cmd.Context(), dockerCLI, shoalapi.PathTeamResetFactor,
				cluster.AccountRequest{Name: args[0]}, args[0]+" is signed out, and has no second factor.")
		},
	})
	return cmd
}

func changeSecondFactors(ctx context.Context, dockerCLI command.Cli, path string, request any, done string) error {
	if err := changeTeam(ctx, dockerCLI, path, request); err != nil {
		return err
	}

	_, err := fmt.Fprintln(dockerCLI.Out(), done)
	return err
}

// describeSignIn adds to a user's way of signing in whether it has a second factor.
func describeSignIn(a cluster.AccountStatus) string {
	if a.HasSecondFactor {
		return a.SignIn + " + 2FA"
	}
	return a.SignIn
}

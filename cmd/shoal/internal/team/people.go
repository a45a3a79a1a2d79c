package team

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/policy"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const rolesHelp = `The roles are viewer, operator and admin. You can limit a viewer or an
operator to one stack, as in operator:shop, or to several stacks, as in
'viewer:shop-*'. A visitor only passes the sign-in before a stack's sites.`

func newUserCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user",
		Short: "Manage the users of the web console",
		Args:  cli.NoArgs,
		RunE:  command.ShowHelp(dockerCLI.Err()),
	}
	cmd.AddCommand(
		newCreateCommand(dockerCLI), newResetCommand(dockerCLI), newListCommand(dockerCLI), newRemoveCommand(dockerCLI))
	return cmd
}

func newCreateCommand(dockerCLI command.Cli) *cobra.Command {
	var request cluster.AccountRequest
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] --role ROLE USER",
		Short: "Create a user and print an invitation link",
		Long: `Create a user and print a link where the user can choose a password.

` + rolesHelp,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(request.Roles) == 0 {
				return fmt.Errorf("a user needs a role: add --role ROLE\n%s", rolesHelp)
			}

			request.Name = args[0]
			return invite(cmd.Context(), dockerCLI, shoalapi.PathTeamCreate, request)
		},
	}

	cmd.Flags().StringArrayVar(&request.Roles, "role", nil, "A `role` of the user; may be repeated")
	policy.AddSafeFlag(cmd.Flags(), &request.SafePolicy)
	return cmd
}

func newResetCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "reset USER",
		Short: "Reset a user's password and sessions, and print a new invitation",
		Long: `Reset a user's password and sessions, and print a new invitation. A second
factor stays, and the invitation asks for its code. To remove the factor, run
'shoal console 2fa reset'.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return invite(cmd.Context(), dockerCLI, shoalapi.PathTeamReset, cluster.AccountRequest{Name: args[0]})
		},
	}
}

// invite prints only the link to standard output. Its key never reaches the daemon.
func invite(ctx context.Context, dockerCLI command.Cli, path string, request cluster.AccountRequest) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "")
	if err != nil {
		return err
	}

	key := rand.Text()
	request.Invitation = cluster.HashToken(key)
	err = policy.ReportGrant(ctx, dockerCLI, request.Roles, request.SafePolicy, func() error {
		return changeTeam(ctx, dockerCLI, path, request)
	})
	if err != nil || dryrun.IsActive(dockerCLI) {
		return err
	}

	fmt.Fprintf(dockerCLI.Err(), "Send this link to %s. It works once, within 24 hours:\n", request.Name)
	fmt.Fprintln(dockerCLI.Out(), team.Spec.InvitationLink(key))
	return nil
}

func newRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:     "rm USER|group:GROUP|mail:ADDRESS|ci:NAME",
		Aliases: []string{"remove"},
		Short:   "Remove a user, and list the credentials that they may still hold",
		Args:    cli.ExactArgs(1),
		RunE:    changeAccount(dockerCLI, shoalapi.PathTeamRemove, "%s is removed.\n"),
	}
}

func newLogoutCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "logout PERSON|group:GROUP",
		Short: "Sign a user out, and close their log streams and shells",
		Args:  cli.ExactArgs(1),
		RunE:  changeAccount(dockerCLI, shoalapi.PathTeamLogout, "%s is signed out.\n"),
	}
}

// changeAccount returns the body of a command whose argument is a name.
func changeAccount(dockerCLI command.Cli, path, doneFormat string) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		request := cluster.AccountRequest{Name: args[0]}
		revocation, err := revoke(cmd.Context(), dockerCLI, http.MethodPost, path, request)
		if err != nil {
			return err
		}

		fmt.Fprintf(dockerCLI.Out(), doneFormat, args[0])
		printRevocation(dockerCLI, args[0], revocation)
		return nil
	}
}

func newListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List users, groups, mail addresses and pipelines with their roles",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			team, body, err := fetchTeam(cmd.Context(), dockerCLI, "")
			if err != nil {
				return err
			}

			printText := func(w io.Writer) { printAccounts(w, team.Accounts) }
			return daemon.Print(dockerCLI, format, body, printText, team.Accounts...)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printAccounts(w io.Writer, accounts []cluster.AccountStatus) {
	table := daemon.NewTable(w, 0, "NAME", "ROLES", "SIGN-IN", "SIGNED IN")
	for _, a := range accounts {
		printRow(table, a.Name, cluster.FormatGrants(a.Grants), describeSignIn(a), describeSignedIn(a))
	}
	table.Flush()

	for _, a := range accounts {
		if a.CI != nil {
			fmt.Fprintln(w)
			printTrust(w, a.Name, a.CI)
		}
	}
}

func describeSignedIn(a cluster.AccountStatus) string {
	if a.CI != nil && len(a.SignedIn) > 0 {
		return text.Count(len(a.SignedIn), "pipeline")
	}
	return strings.Join(a.SignedIn, ", ")
}

func printRow(table io.Writer, cells ...string) {
	for i, cell := range cells {
		cells[i] = daemon.Printable(strings.Join(strings.Fields(cell), " "))
	}
	fmt.Fprintln(table, strings.Join(cells, "\t"))
}

package team

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/policy"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/timespec"
)

const defaultTokenLifetime = 90 * 24 * time.Hour

// NewTokenCommand returns the command `token`.
func NewTokenCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:         "token",
		Short:       "Manage API tokens for CI pipelines and scripts",
		Args:        cli.NoArgs,
		RunE:        command.ShowHelp(dockerCLI.Err()),
		Annotations: daemon.ManagerAnnotations(),
	}

	cmd.AddCommand(newTokenCreateCommand(dockerCLI), newTokenListCommand(dockerCLI), newTokenRemoveCommand(dockerCLI))
	for _, sub := range cmd.Commands() {
		sub.Annotations = daemon.ManagerAnnotations()
		sub.DisableFlagsInUseLine = true
	}
	return cmd
}

func newTokenCreateCommand(dockerCLI command.Cli) *cobra.Command {
	var request cluster.TokenRequest
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] --role ROLE NAME",
		Short: "Create an API token and print it",
		Long: `Create an API token and print it. You cannot display the token again. Set
SHOAL_TOKEN to the token to use this swarm from another machine. Tokens require
the remote API, which 'shoal console serve' turns on.

` + rolesHelp,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(request.Roles) == 0 {
				return fmt.Errorf("a token needs a role: add --role ROLE\n%s", rolesHelp)
			}

			request.Name = args[0]
			return createToken(cmd.Context(), dockerCLI, request)
		},
	}

	flags := cmd.Flags()
	flags.StringArrayVar(&request.Roles, "role", nil, "A `role` of the token; may be repeated")
	flags.Var(timespec.NewFlag(&request.Lifetime, defaultTokenLifetime), "expires",
		"How long the token is valid, up to 365d")
	flags.Lookup("expires").DefValue = "90d"
	policy.AddSafeFlag(flags, &request.SafePolicy)
	return cmd
}

// createToken prints only the token to standard output. Its secret never reaches the daemon.
func createToken(ctx context.Context, dockerCLI command.Cli, request cluster.TokenRequest) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "")
	if err != nil {
		return err
	}

	token := cluster.NewToken(team.Addresses, team.Pin)
	request.SessionID = token.SessionID()
	err = policy.ReportGrant(ctx, dockerCLI, request.Roles, request.SafePolicy, func() error {
		return changeTeam(ctx, dockerCLI, shoalapi.PathTokens, request)
	})
	if err != nil || dryrun.IsActive(dockerCLI) {
		return err
	}

	if dockerCLI.Out().IsTerminal() {
		fmt.Fprintf(dockerCLI.Err(), "Set SHOAL_TOKEN to this. It is shown once, and lasts until %s:\n",
			daemon.FormatTime(time.Now().Add(request.Lifetime)))
	}
	_, err = fmt.Fprintln(dockerCLI.Out(), token.Text())
	return err
}

func fetchTokens(ctx context.Context, dockerCLI command.Cli) (tokens []cluster.TokenStatus, body []byte, err error) {
	body, err = daemon.GetJSON(ctx, dockerCLI, shoalapi.PathTokens, &tokens)
	return tokens, body, err
}

func namesOfValidTokens(ctx context.Context, dockerCLI command.Cli) (names []string, err error) {
	tokens, _, err := fetchTokens(ctx, dockerCLI)

	for _, t := range tokens {
		if !t.Expired {
			names = append(names, daemon.Printable(t.Name))
		}
	}
	return names, err
}

func newTokenListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	var quiet bool
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List the tokens with their roles",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			tokens, body, err := fetchTokens(cmd.Context(), dockerCLI)
			if err != nil {
				return err
			}

			if quiet {
				format = "{{.Name}}"
			}
			return daemon.Print(dockerCLI, format, body, func(w io.Writer) { printTokens(w, tokens) }, tokens...)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "Only display names")
	return cmd
}

func printTokens(w io.Writer, tokens []cluster.TokenStatus) {
	table := daemon.NewTable(w, 0, "NAME", "ROLES", "EXPIRES", "CREATED BY")
	for _, t := range tokens {
		expires := daemon.FormatTime(t.ExpiresAt)
		if t.Expired {
			expires = "expired"
		}
		printRow(table, t.Name, cluster.FormatGrants(t.Grants), expires, t.CreatedBy)
	}
	table.Flush()
}

func newTokenRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:     "rm NAME [NAME...]",
		Aliases: []string{"remove"},
		Short:   "Revoke tokens, and stop their requests and deploys",
		Args:    cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			var failures []error
			for _, name := range names {
				failures = append(failures, removeToken(cmd.Context(), dockerCLI, name))
			}
			return errors.Join(failures...)
		},
	}
}

func removeToken(ctx context.Context, dockerCLI command.Cli, name string) error {
	// In the path, the secret would reach error messages and logs.
	if _, err := cluster.ParseToken(name); err == nil || strings.TrimSpace(name) == "" {
		return errors.New("give the token's name, which 'shoal token ls' lists")
	}

	revocation, err := revoke(ctx, dockerCLI, http.MethodDelete, shoalapi.PathToken.For(name), nil)
	if err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), name)
	printRevocation(dockerCLI, name, revocation)
	return nil
}

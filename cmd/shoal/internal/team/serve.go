package team

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newServeCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve [OPTIONS]",
		Short: "Serve the console to a team, on every manager",
		Long: `Serve the console over HTTPS on every manager, behind a sign-in. Its host name
must lead to the managers and serve nothing else. The edge orders its
certificate, unless you give one with --cert-secret.

Run it again to check the console or to change settings. Omitted options keep
their values, and "" resets one.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runServe(cmd.Context(), dockerCLI, cmd.Flags()) },
	}

	flags := cmd.Flags()
	flags.String("host", "", "Host `name` of the console")
	flags.Int("port", cluster.DefaultConsolePort, "TCP `port`")
	flags.String("cert-secret", "", "The `secret` with a certificate chain and its key")
	flags.String("oidc-issuer", "", "Let people sign in at the provider with this `URL`")
	flags.String("oidc-client-id", "", "The console's `ID` at the provider")
	flags.String("oidc-secret", "", "The `secret` with the client secret")
	flags.String("oidc-groups-claim", "", "The `claim` with a person's groups (default \"groups\")")
	flags.String("oidc-ca-cert", "", "PEM `file` with the root of the provider's certificate")
	return cmd
}

func runServe(ctx context.Context, dockerCLI command.Cli, flags *pflag.FlagSet) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "")
	if err != nil {
		return err
	}

	if err := applyFlags(&team.Spec, flags); err != nil {
		return err
	}
	if err := changeTeam(ctx, dockerCLI, shoalapi.PathTeamServe, team.Spec); err != nil {
		return err
	}

	return reportStart(ctx, dockerCLI)
}

func applyFlags(spec *cluster.ConsoleSpec, flags *pflag.FlagSet) (err error) {
	valueOf := func(name string) string { return strings.TrimSpace(flags.Lookup(name).Value.String()) }
	if flags.Changed("oidc-issuer") && valueOf("oidc-issuer") == "" {
		spec.OIDC = cluster.OIDCSpec{}
	}

	for name, field := range map[string]*string{
		"host":              &spec.Host,
		"cert-secret":       &spec.CertSecret,
		"oidc-issuer":       &spec.OIDC.Issuer,
		"oidc-client-id":    &spec.OIDC.ClientID,
		"oidc-secret":       &spec.OIDC.Secret,
		"oidc-groups-claim": &spec.OIDC.GroupsClaim,
	} {
		if flags.Changed(name) {
			*field = valueOf(name)
		}
	}

	// Providers show the URL of their discovery document more prominently than the issuer.
	spec.OIDC.Issuer = strings.TrimSuffix(spec.OIDC.Issuer, "/.well-known/openid-configuration")
	if spec.Host == "" {
		return errors.New("the console needs a name of its own: add --host console.example.org")
	}

	if flags.Changed("port") {
		port, _ := flags.GetInt("port")
		if port < 1 || port > math.MaxUint16 {
			return fmt.Errorf("invalid port %d: give one from 1 to 65535", port)
		}
		spec.Port = uint16(port)
	}
	if flags.Changed("oidc-ca-cert") {
		spec.OIDC.CACert, err = daemon.ReadCertificates(valueOf("oidc-ca-cert"))
	}
	return err
}

// reportStart prints the console's address and the next step. It fails if a manager cannot serve it.
func reportStart(ctx context.Context, dockerCLI command.Cli) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "?check=1")
	if err != nil {
		return fmt.Errorf("the settings are saved, but the console's state is unknown: %w", err)
	}

	if len(team.Problems) > 0 {
		message := "the settings are saved, but:"
		for _, problem := range team.Problems {
			message += "\n" + daemon.Printable(problem)
		}
		return errors.New(message)
	}

	out := dockerCLI.Out()
	fmt.Fprintln(out, "The console is at", team.Spec.Origin())
	if team.Ordering {
		fmt.Fprintln(out, "Its certificate is being ordered: 'shoal edge ls' shows the progress.")
	}
	if team.Spec.OIDC.Issuer != "" {
		fmt.Fprintln(out, "Redirect URI for the provider:", team.Spec.Origin()+cluster.CallbackPath)
	}
	if len(team.Accounts) == 0 {
		fmt.Fprintln(out, "Nobody can sign in yet: run 'shoal console user create --role admin NAME'.")
	}

	return nil
}

func newStopCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "stop",
		Short: "Stop serving the console to a team",
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := changeTeam(cmd.Context(), dockerCLI, shoalapi.PathTeamStop, nil); err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), "The team's console is off. Its settings and people are kept.")
			return nil
		},
	}
}

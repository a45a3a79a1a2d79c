package team

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/doctor"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// discoveryPath follows an issuer in the URL of its discovery document.
const discoveryPath = "/.well-known/openid-configuration"

func newServeCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve [OPTIONS]",
		Short: "Serve the web console and the remote API on every manager",
		Long: `Serve the web console and the remote API over HTTPS on every manager. Users
must sign in, and scripts need an API token. The host name must point to the
managers, and must not be used for anything else. The edge, Shoal's reverse
proxy, requests the certificate unless you provide one with --cert-secret.

If you have no public host name, use --self-signed. Add --host ADDRESS if
clients reach the swarm at an address that no manager advertises.

Run the command again to check the console or to change settings. Omitted
options keep their values, and "" resets an option.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runServe(cmd.Context(), dockerCLI, cmd.Flags()) },
	}

	flags := cmd.Flags()
	flags.String("host", "", "Host `name` of the console")
	flags.Int("port", cluster.DefaultConsolePort, "TCP `port`")
	daemon.AddFromFlag(flags)
	flags.String("cert-secret", "", "The `secret` with a certificate chain and its key")
	flags.Bool("self-signed", false, "Use certificates signed by the console's own CA")
	flags.String("oidc-issuer", "", "Enable single sign-on with the OIDC provider at this `URL`")
	flags.String("oidc-client-id", "", "The console's client `ID` at the OIDC provider")
	flags.String("oidc-secret", "", "The `secret` that holds the OIDC client secret")
	flags.String("oidc-groups-claim", "", "The `claim` with a person's groups (default \"groups\")")
	flags.String("oidc-scopes", "", "The `scopes` to ask for, as in email,profile")
	flags.Bool("oidc-trust-mail", false, "Treat the provider's mail addresses as verified")
	flags.String("oidc-ca-cert", "", "PEM `file` with the OIDC provider's root certificate")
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
	if team.Spec.Host == "" { // the leader would choose its own address, which a cloud's next server does not have
		team.Spec.Host = daemon.FindPublicAddress(dockerCLI, daemon.ReadInfo(ctx, dockerCLI.Client())).Host()
	}
	if err := daemon.ApplyFromFlag(flags, &team.Spec.From); err != nil {
		return err
	}
	if err := changeTeam(ctx, dockerCLI, shoalapi.PathTeamServe, team.Spec); err != nil {
		return err
	}

	return reportStart(ctx, dockerCLI, team)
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

	if flags.Changed("oidc-scopes") {
		spec.OIDC.Scopes = strings.Join(strings.Fields(strings.ReplaceAll(valueOf("oidc-scopes"), ",", " ")), " ")
	}
	if flags.Changed("oidc-trust-mail") {
		spec.OIDC.TrustMail, _ = flags.GetBool("oidc-trust-mail")
	}

	// Providers show the URL of their discovery document more prominently than the issuer.
	spec.OIDC.Issuer = strings.TrimSuffix(spec.OIDC.Issuer, discoveryPath)
	chooseCertificate(spec, flags)
	if spec.Host == "" && !spec.SelfSigned {
		return errors.New("the console needs a name of its own: add --host console.example.org,\n" +
			"or --self-signed to do without")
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

// chooseCertificate lets either of --self-signed and --cert-secret replace the other's earlier choice.
func chooseCertificate(spec *cluster.ConsoleSpec, flags *pflag.FlagSet) {
	if flags.Changed("self-signed") {
		spec.SelfSigned, _ = flags.GetBool("self-signed")
	} else if spec.CertSecret != "" {
		spec.SelfSigned = false
	}

	if spec.SelfSigned && !flags.Changed("cert-secret") {
		spec.CertSecret = ""
	}
}

// reportStart prints the console's address and the next step. It fails if a manager cannot serve it.
func reportStart(ctx context.Context, dockerCLI command.Cli, before *cluster.Team) error {
	team, _, err := fetchTeam(ctx, dockerCLI, "?check=1")
	if err != nil {
		return fmt.Errorf("the settings are saved, but the console's state is unknown: %w", err)
	}

	warnOfOutdatedTokens(ctx, dockerCLI, before, team)
	doctor.WarnOfClosedConsole(ctx, dockerCLI)
	if err := describeProblems("the settings are saved, but:", team.Problems); err != nil {
		return err
	}

	out := dockerCLI.Out()
	fmt.Fprintln(out, "The console is at", team.Spec.Origin())
	if team.Pin != "" {
		fmt.Fprintf(out, "Browsers warn of its certificate. Its CA has the digest\n  %s\n", team.Pin)
	}
	if len(team.Addresses) > 0 && len(before.Addresses) == 0 {
		fmt.Fprintln(out, "It also serves the API: run 'shoal token create --role ROLE NAME'.")
	}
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

// warnOfOutdatedTokens says so if the address or the CA that existing tokens carry is no longer the listener's.
func warnOfOutdatedTokens(ctx context.Context, dockerCLI command.Cli, before, after *cluster.Team) {
	var wayOut string
	switch {
	case len(before.Addresses) == 0:
		return
	case before.Pin != after.Pin:
		wayOut = "They expect another CA: create them anew."
	case !slices.Contains(after.Addresses, before.Addresses[0]):
		wayOut = "Create them anew, or set SHOAL_HOST=" + after.Spec.Origin()
	default:
		return
	}

	if names, _ := namesOfValidTokens(ctx, dockerCLI); len(names) > 0 { // the settings are saved in any case
		fmt.Fprintf(dockerCLI.Err(), "WARNING: these tokens were made for earlier settings: %s.\n%s\n",
			text.ListSome(names, shownTokens), wayOut)
	}
}

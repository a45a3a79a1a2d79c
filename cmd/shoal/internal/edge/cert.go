package edge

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
	"github.com/docker/cli/cli/command/formatter"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// issuerWidth keeps the usual row within 80 columns.
	issuerWidth = 20
	// shownHosts is how many names a sentence lists.
	shownHosts = 10
)

func newCertCommand(dockerCLI command.Cli) *cobra.Command {
	return daemon.NewManagerGroup(dockerCLI, "cert", "Manage your own TLS certificates",
		newCertAddCommand(dockerCLI), newCertListCommand(dockerCLI), newCertRemoveCommand(dockerCLI))
}

func newCertAddCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "add [OPTIONS] SECRET",
		Short: "Serve a TLS certificate that is stored in a secret",
		Long: `Serve your own TLS certificate. Shoal stops requesting certificates for the
host names that your certificate covers. The secret must hold the certificate,
its chain and its private key, in PEM format and in any order:

  cat chain.pem key.pem | shoal secret create site-tls -
  shoal edge cert add site-tls

To renew the certificate, run 'shoal secret rotate'.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return runCertAdd(cmd.Context(), dockerCLI, args[0]) },
	}
}

func runCertAdd(ctx context.Context, dockerCLI command.Cli, secret string) error {
	if err := checkSecretName(secret); err != nil {
		return err
	}

	var cert shoalapi.EdgeCertificate
	path := shoalapi.PathEdgeCertificate.For(secret)
	if _, err := daemon.DoJSON(ctx, dockerCLI, http.MethodPost, path, maxStatusBytes, &cert); err != nil {
		return err
	}

	PrintCertificate(dockerCLI, &cert)
	return nil
}

// PrintCertificate prints the hosts that a new or replaced certificate serves, and its warnings.
func PrintCertificate(dockerCLI command.Cli, cert *shoalapi.EdgeCertificate) {
	use := "It serves " + text.ListSome(cert.Hosts, shownHosts) + "."
	if len(cert.Hosts) == 0 {
		use = "It serves no route's host yet. It is for " + text.ListSome(cert.Names, shownHosts) + "."
	}
	fmt.Fprintf(dockerCLI.Out(), "Certificate %s is valid until %s.\n%s\n",
		cert.Secret, cert.NotAfter.Format(time.DateOnly), text.Fill(strings.SplitAfter(use, " "), "", ""))

	for _, warning := range cert.Warnings {
		fmt.Fprintln(dockerCLI.Err(), "WARNING:", daemon.Printable(warning))
	}
}

// checkSecretName refuses a file path given as a secret's name. Its slashes would break the request's URL.
func checkSecretName(name string) error {
	if strings.Trim(name, ".") == "" || strings.Contains(name, "/") {
		return errors.New("give the name of a secret: store a file with 'shoal secret create NAME FILE' first")
	}
	return nil
}

func newCertListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List your own certificates",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return daemon.PrintList(cmd.Context(), dockerCLI, shoalapi.PathEdgeCertificates, format, printCertificates)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printCertificates(w io.Writer, certs []shoalapi.EdgeCertificate) {
	table := daemon.NewTable(w, 0, "SECRET", "NAMES", "HOSTS", "ISSUER", "EXPIRES")

	var warnings []string
	for _, c := range certs {
		fmt.Fprintf(table, "%s\t%s\t%d\t%s\t%s\n", c.Secret, text.ListSome(c.Names, 1), len(c.Hosts),
			formatter.Ellipsis(daemon.Printable(c.Issuer), issuerWidth), c.NotAfter.Format(time.DateOnly))
		for _, warning := range c.Warnings {
			warnings = append(warnings, daemon.Printable(c.Secret+": "+warning))
		}
	}
	table.Flush()

	if len(warnings) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(warnings, "\n"))
	}
}

func newCertRemoveCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:     "rm [OPTIONS] SECRET [SECRET...]",
		Aliases: []string{"remove"},
		Short:   "Stop serving certificates",
		Long: "Stop serving your own certificates. Shoal requests certificates for their host\nnames instead. " +
			"The secrets are not removed.",
		Args: cli.RequiresMinArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var errs []error
			for _, secret := range args {
				errs = append(errs, runCertRemove(cmd.Context(), dockerCLI, secret))
			}
			return errors.Join(errs...)
		},
	}
}

func runCertRemove(ctx context.Context, dockerCLI command.Cli, secret string) error {
	if err := checkSecretName(secret); err != nil {
		return err
	}

	resp, err := daemon.Do(ctx, dockerCLI, http.MethodDelete, shoalapi.PathEdgeCertificate.For(secret), "", nil)
	if err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), secret)
	return resp.Body.Close()
}

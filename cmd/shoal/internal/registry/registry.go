// Package registry adds `registry login`, `ls` and `logout`, which manage the logins that the swarm keeps for its
// services. `shoal login` is Docker's, and stores a login on the client.
package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
	"shoal.dev/shoal/internal/lib/textfile"
)

const (
	maxListBytes = 16 << 20
	// maxPasswordBytes is more than the daemon takes, so that a longer password is refused and not cut.
	maxPasswordBytes = 64 << 10
)

// AddCommands adds `registry` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	root.AddCommand(daemon.NewManagerGroup(dockerCLI, "registry",
		"Manage the swarm's credentials for private registries",
		newLoginCommand(dockerCLI), newListCommand(dockerCLI), newLogoutCommand(dockerCLI)))
}

func newLoginCommand(dockerCLI command.Cli) *cobra.Command {
	var spec cluster.RegistryLoginSpec
	var fromStdin bool
	cmd := &cobra.Command{
		Use:   "login [OPTIONS] REGISTRY[/PATH]",
		Short: "Store or replace the swarm's credentials for a registry",
		Long: `Store credentials for pulling the images whose names begin with REGISTRY/PATH,
such as ghcr.io/acme or docker.io/acme. Shoal checks the credentials with the
registry before it stores them.

Run the command again to replace the credentials. Tasks are not restarted.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			spec.Prefix = args[0]
			return runLogin(cmd.Context(), dockerCLI, spec, fromStdin)
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&spec.Stack, "stack", "",
		"Use the credentials only for this stack, or for a `pattern` such as 'shop*'")
	flags.StringVarP(&spec.Username, "username", "u", "", "Username")
	flags.BoolVar(&fromStdin, "password-stdin", false, "Take the password or token from standard input")
	return cmd
}

func runLogin(ctx context.Context, dockerCLI command.Cli, spec cluster.RegistryLoginSpec, fromStdin bool) error {
	spec, err := spec.Normalized()
	if err != nil {
		return err
	}
	if spec.Username == "" {
		return errors.New("give the registry's user with --username")
	}

	password, err := readPassword(ctx, dockerCLI, fromStdin)
	if err != nil {
		return err
	}

	req := shoalapi.RegistryLoginRequest{RegistryLoginSpec: spec, Password: password}
	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathRegistryLogins, req, nil); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), spec.Key())
	return nil
}

// readPassword reads all of standard input, since a key file has several lines, or else asks on the terminal.
func readPassword(ctx context.Context, dockerCLI command.Cli, fromStdin bool) (string, error) {
	if fromStdin {
		return prompt.Await(ctx, func() (string, error) {
			data, err := io.ReadAll(io.LimitReader(dockerCLI.In(), maxPasswordBytes))
			return strings.TrimRight(string(textfile.ToUTF8(data)), "\r\n"), err
		})
	}

	if !dockerCLI.In().IsTerminal() {
		return "", errors.New("give the password on standard input, with --password-stdin")
	}

	fmt.Fprint(dockerCLI.Err(), "Password: ")
	defer fmt.Fprintln(dockerCLI.Err())
	return prompt.ReadHidden(ctx, int(dockerCLI.In().FD()))
}

func newListCommand(dockerCLI command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:     "ls [OPTIONS]",
		Aliases: []string{"list"},
		Short:   "List stored credentials and the services that use them",
		Args:    cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return daemon.PrintList(cmd.Context(), dockerCLI, shoalapi.PathRegistryLogins, format, printLogins)
		},
	}

	daemon.AddFormatFlag(cmd, &format)
	return cmd
}

func printLogins(w io.Writer, all []shoalapi.RegistryLogin) {
	table := daemon.NewTable(w, 0, "PREFIX", "STACKS", "USER", "UPDATED", "SERVICES")
	for _, l := range all {
		fmt.Fprintf(table, "%s\t%s\t%s\t%s ago\t%s\n", l.Prefix, cmp.Or(l.Stack, "all"), daemon.Printable(l.Username),
			units.HumanDuration(time.Since(l.UpdatedAt)), text.ListSome(l.Services, 2))
	}
	table.Flush()
}

func newLogoutCommand(dockerCLI command.Cli) *cobra.Command {
	var stack string
	cmd := &cobra.Command{
		Use:     "logout [OPTIONS] REGISTRY[/PATH]",
		Aliases: []string{"rm"},
		Short:   "Remove the swarm's credentials for a registry",
		Args:    cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runLogout(cmd.Context(), dockerCLI, cluster.RegistryLoginSpec{Prefix: args[0], Stack: stack})
		},
	}

	cmd.Flags().StringVar(&stack, "stack", "", "The stack `pattern` for which the credentials were stored")
	return cmd
}

func runLogout(ctx context.Context, dockerCLI command.Cli, spec cluster.RegistryLoginSpec) error {
	spec, err := spec.Normalized()
	if err != nil {
		return err
	}

	var removed shoalapi.RegistryLogin
	path := shoalapi.PathRegistryLogins + "?" + url.Values{"prefix": {spec.Prefix}, "stack": {spec.Stack}}.Encode()
	if _, err := daemon.DoJSON(ctx, dockerCLI, http.MethodDelete, path, maxListBytes, &removed); err != nil {
		return err
	}

	fmt.Fprintln(dockerCLI.Out(), spec.Key())
	if len(removed.Services) > 0 {
		warning := fmt.Sprintf("WARNING: without another login, a node that lacks the image cannot start %s",
			text.ListSome(removed.Services, 3))
		fmt.Fprintln(dockerCLI.Err(), progress.Wrap(warning, "  "))
	}

	return nil
}

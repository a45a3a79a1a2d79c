package bearer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/context/store"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// AddCommands adds `login`, `token` and `logout` to `context`.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
	parent, _, _ := root.Find([]string{"context"}) // docker/cli always defines this command
	parent.AddCommand(newLoginCommand(dockerCLI), newTokenCommand(dockerCLI), newLogoutCommand(dockerCLI))
}

type loginOptions struct {
	url    string
	name   string
	pin    string
	noOpen bool
}

func newLoginCommand(dockerCLI command.Cli) *cobra.Command {
	var opts loginOptions
	cmd := &cobra.Command{
		Use:   "login [OPTIONS] [URL]",
		Short: "Sign in to a swarm through its web console",
		Long: `Sign in to the swarm whose web console is at URL, create a context for the
swarm, and switch to that context. You confirm the sign-in in a browser. The
session has your roles and lasts 24 hours.

Without a URL, the command signs you in again to the current context.`,
		Args:                  cli.RequiresMaxArgs(1),
		DisableFlagsInUseLine: true,
		ValidArgsFunction:     cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts.url = strings.Join(args, "")
			return runLogin(cmd.Context(), dockerCLI, opts, cmd.Flags().Changed("pin"))
		},
	}

	flags := cmd.Flags()
	flags.StringVar(&opts.name, "name", "", "Context `name` (default: the console's host name)")
	flags.StringVar(&opts.pin, "pin", "", "Trust a self-signed console whose CA has this `digest`")
	flags.BoolVar(&opts.noOpen, "no-open", false,
		"Print a link instead of opening a browser, and ask for the code that the page shows")
	return cmd
}

func runLogin(ctx context.Context, dockerCLI command.Cli, opts loginOptions, isPinGiven bool) error {
	contexts := dockerCLI.ContextStore()
	name, old, err := chooseContext(dockerCLI, opts)
	if err != nil {
		return err
	}

	s := old
	if isPinGiven {
		s.Pin = ""
	}
	if opts.pin != "" {
		s.Pin, err = cluster.ParsePin(opts.pin)
		if err != nil {
			return err
		}
	}

	swarm := s.newTransport()
	reached, err := findListener(ctx, swarm)
	if err != nil {
		return err
	}

	bearer, err := confirm(ctx, dockerCLI, swarm, originOf(reached.address), !opts.noOpen && prompt.HasBrowser())
	if err != nil {
		return err
	}

	s.Token = bearer.Token
	s.EndsAt = bearer.EndsAt
	chain := *reached.chain.Load()
	if err := s.saveContext(contexts, name, chain[len(chain)-1].Raw); err != nil {
		return fmt.Errorf("saving context %s: %w", name, err)
	}
	if old.Token != "" && old.Pin == s.Pin {
		_ = revoke(ctx, swarm, old.Token) // it ends within a day anyway
	}

	fmt.Fprintf(dockerCLI.Out(), "You are signed in as %s (%s) until %s.\n", daemon.Printable(bearer.Name),
		daemon.Printable(cluster.FormatGrants(bearer.Grants)), daemon.FormatTime(bearer.EndsAt))
	return UseContext(dockerCLI, name, "shoal stack ls")
}

// chooseContext returns the context to sign in for, and its sign-in so far. A new context's sign-in has only an
// address.
func chooseContext(dockerCLI command.Cli, opts loginOptions) (string, signIn, error) {
	contexts := dockerCLI.ContextStore()
	if opts.url == "" {
		name := cmp.Or(opts.name, dockerCLI.CurrentContext())
		s, ok := readSignIn(contexts, name)
		if !ok {
			return "", s, errors.New("give the console's URL: shoal context login https://ops.example.org:8443")
		}
		return name, s, nil
	}

	address, err := parseURL(withScheme(opts.url))
	if err != nil {
		return "", signIn{}, err
	}

	fresh := signIn{Address: address}
	name := cmp.Or(opts.name, findContext(contexts, address), nameFor(address))
	if s, ok := readSignIn(contexts, name); ok && s.Address == address {
		return name, s, nil
	}
	if err := store.ValidateContextName(name); err != nil {
		return "", fresh, fmt.Errorf("invalid --name: %w", err)
	}

	host, err := ContextHost(contexts, name)
	if errdefs.IsNotFound(err) || host == fresh.host() {
		return name, fresh, nil
	}
	return "", fresh, cmp.Or(err, fmt.Errorf("context %q exists and points to %s: choose another --name", name, host))
}

// withScheme completes HOST or HOST:PORT to a URL.
func withScheme(text string) string {
	switch {
	case strings.Contains(text, "://"):
		return text
	case hostOf(text) == "":
		return fmt.Sprintf("https://%s:%d", text, cluster.DefaultConsolePort)
	}
	return "https://" + text
}

// nameFor returns the default name of the context for an address.
func nameFor(address string) string {
	name := strings.ReplaceAll(hostOf(address), ":", "-")
	if store.ValidateContextName(name) != nil {
		return "swarm-" + name
	}
	return name
}

// findListener returns a manager that serves the API, so that nobody is sent to the browser in vain.
func findListener(ctx context.Context, swarm *transport) (*manager, error) {
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()

	resp, err := swarm.RoundTrip(newPing(ctx))
	if err != nil {
		return nil, err
	}

	refused := readRefusal(resp)
	switch {
	case resp.Header.Get("WWW-Authenticate") != "":
		return swarm.choose(resp.Request)
	case resp.StatusCode >= http.StatusBadRequest && resp.Header.Get("Content-Type") == "application/json":
		return nil, refused
	}
	return nil, errNoListener(swarm.addresses[0])
}

// UseContext makes a context the current one, and suggests a first command. It warns if a variable keeps the commands
// from that context.
func UseContext(dockerCLI command.Cli, name, firstCommand string) error {
	dockerCLI.ConfigFile().CurrentContext = name
	if err := dockerCLI.ConfigFile().Save(); err != nil {
		return fmt.Errorf("selecting context %s: %w", name, err)
	}

	fmt.Fprintf(dockerCLI.Out(), "Your commands now go there (context %q). Try: %s\n", name, firstCommand)
	for _, variable := range []string{EnvHost, envToken, client.EnvOverrideHost, command.EnvOverrideContext} {
		if os.Getenv(variable) != "" {
			fmt.Fprintf(dockerCLI.Err(), "WARNING: %s overrides the context; unset it first\n", variable)
			break
		}
	}
	return nil
}

func revoke(ctx context.Context, swarm *transport, token string) error {
	_, err := swarm.post(ctx, shoalapi.PathAuthRevoke, shoalapi.BearerRequest{Token: token})
	return err
}

func newTokenCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "token",
		Short: "Print the bearer token that your commands send",
		Long: `Print the bearer token of the current context, of SHOAL_TOKEN or of a CI job.
Use the token with other clients of the API or the registry. Anyone who has
the token can act with your roles.`,
		Args:              cli.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			relay, _ := cmd.Context().Value(relayKey{}).(*Relay)
			if relay == nil {
				return fmt.Errorf("context %s has no token: run 'shoal context login URL', or 'shoal token create'",
					dockerCLI.CurrentContext())
			}

			token, err := relay.bearer(cmd.Context())
			if err == nil {
				fmt.Fprintln(dockerCLI.Out(), token)
			}
			return err
		},
	}
}

func newLogoutCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:                   "logout [CONTEXT]",
		Short:                 "Sign out of a context",
		Args:                  cli.RequiresMaxArgs(1),
		DisableFlagsInUseLine: true,
		ValidArgsFunction:     cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			return runLogout(cmd.Context(), dockerCLI, cmp.Or(strings.Join(args, ""), dockerCLI.CurrentContext()))
		},
	}
}

// runLogout deletes the stored token even if the swarm cannot be told. It keeps the address and the pin.
func runLogout(ctx context.Context, dockerCLI command.Cli, name string) error {
	s, ok := readSignIn(dockerCLI.ContextStore(), name)
	if !ok {
		return fmt.Errorf("context %q has no sign-in: 'shoal context ls' lists the contexts", name)
	}

	if err := (signIn{Address: s.Address, Pin: s.Pin}).save(dockerCLI.ContextStore(), name); err != nil {
		return fmt.Errorf("saving context %s: %w", name, err)
	}
	if s.Token != "" {
		if err := revoke(ctx, s.newTransport(), s.Token); err != nil {
			return fmt.Errorf("%w\nThe token is deleted here, but a copy would work until %s.\n"+
				"An admin can end it with 'shoal console logout NAME'", err, daemon.FormatTime(s.EndsAt))
		}
	}

	fmt.Fprintf(dockerCLI.Out(), "You are signed out of context %s.\n", name)
	return nil
}

// Package console adds `console`, which opens the console of every context in the user's browser.
//
// It decides who on this machine may use them. Each swarm gets a loopback port and a token of its own, and only the
// console's requests are passed on. The pages and their data come from the managers.
// See docs/internals/design/console.md.
package console

import (
	"bufio"
	"context"
	"fmt"
	"html"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
	"github.com/pkg/browser"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/advice"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/cmd/shoal/internal/team"
)

// Swarm is the daemon of a context.
type Swarm struct {
	Name, Host string
	// Provider names the cloud, if `shoal cloud` has made the context.
	Provider string
	Dial     func(context.Context) (net.Conn, error) `json:"-"`
}

// Contexts gives access to the user's contexts.
type Contexts struct {
	// List returns the contexts that exist now.
	List func() ([]Swarm, error)
	// Current returns the daemon that commands go to. IsMissing reports whether the user has yet to choose any.
	Current   func() Swarm
	IsMissing func() bool
}

type options struct {
	port   uint16
	noOpen bool
	manage bool
}

// AddCommands adds `console` and `token` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli, contexts Contexts) {
	var opts options
	cmd := &cobra.Command{
		Use:   "console [OPTIONS]",
		Short: "Open the swarm's console in a browser",
		Long: `Open the web console of the current context in a browser. The console's Swarms
page links to your other contexts.

With --manage, or if you have no swarm yet, it opens a page on which you can
create, resize and delete swarms in a cloud account, and connect to others.

The console listens on 127.0.0.1 until you stop the command. The link that the
command prints works only once.`,
		Args:                  cli.NoArgs,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithCancel(cmd.Context())
			defer cancel()

			if opts.manage || contexts.IsMissing() {
				return runManagement(ctx, dockerCLI, contexts, opts)
			}
			return runConsole(ctx, dockerCLI, contexts, opts)
		},
	}

	cmd.Flags().Uint16Var(&opts.port, "port", 0, "Local port for the current context (default: any free port)")
	cmd.Flags().BoolVar(&opts.noOpen, "no-open", false, "Print the link without opening a browser")
	cmd.Flags().BoolVar(&opts.manage, "manage", false, "Open the page that creates, resizes and deletes swarms")
	cmd.AddCommand(team.Commands(dockerCLI)...)
	root.AddCommand(cmd, team.NewTokenCommand(dockerCLI))
}

func runManagement(ctx context.Context, streams command.Streams, contexts Contexts, opts options) error {
	m, err := startManagementSite(ctx, contexts.List, runOwnProgram, opts.port)
	if err != nil {
		return err
	}

	fmt.Fprintln(streams.Err(), "The page for your swarms runs until Ctrl-C. This link works once:")
	return offerLinks(ctx, streams, m.site.newLink, opts)
}

func runConsole(ctx context.Context, dockerCLI command.Cli, contexts Contexts, opts options) error {
	// The API client has the best advice for a daemon that cannot be reached.
	if _, err := dockerCLI.Client().Ping(ctx, client.PingOptions{}); err != nil {
		return err
	}

	swarms, err := contexts.List()
	if err != nil {
		return err
	}

	current := contexts.Current()
	swarms = slices.DeleteFunc(swarms, func(s Swarm) bool { return s.Name == current.Name })
	swarms = slices.Insert(swarms, 0, current)
	h, err := startHub(ctx, swarms, opts.port)
	if err != nil {
		return err
	}

	if _, err := h.proxies[0].fetchStatus(ctx); err != nil {
		return err
	}

	fmt.Fprintf(dockerCLI.Err(), "The console of context %s runs until Ctrl-C. This link works once:\n", current.Name)
	return offerLinks(ctx, dockerCLI, h.newLink, opts)
}

// offerLinks prints and opens a link, and prints another for each line of input, until ctx is done.
func offerLinks(ctx context.Context, streams command.Streams, newLink func() string, opts options) error {
	link := newLink()
	fmt.Fprintln(streams.Out(), link)

	if remote := commandForOwnMachine(os.Getenv); remote != "" {
		fmt.Fprintf(streams.Err(), "This is an SSH session. On the machine with your browser, run:\n  %s\n", remote)
	} else if !opts.noOpen && prompt.HasBrowser() {
		remove, err := openBrowser(link)
		if err != nil {
			return err
		}
		defer remove()
	}

	if streams.In().IsTerminal() {
		fmt.Fprintln(streams.Err(), "Press Enter for a new link.")
		go func() { // a read from a terminal cannot be canceled; it ends with the process
			for lines := bufio.NewScanner(streams.In()); lines.Scan(); {
				fmt.Fprintln(streams.Out(), newLink())
			}
		}()
	}

	<-ctx.Done()
	return nil
}

// commandForOwnMachine returns the command that opens this host's console from the other end of an SSH session, or ""
// outside of one.
func commandForOwnMachine(getenv func(string) string) string {
	ends := strings.Fields(getenv("SSH_CONNECTION")) // the client's address and port, then the server's
	if len(ends) != 4 {
		return ""
	}

	host := strings.TrimSuffix(net.JoinHostPort(ends[2], ends[3]), ":22")
	if user := getenv("USER"); user != "" {
		host = user + "@" + host
	}
	return "shoal --host " + advice.Quote("ssh://"+host) + " console"
}

// openBrowser opens link by way of a private file, because other users can read a process's arguments.
func openBrowser(link string) (remove func(), err error) {
	dir, err := os.MkdirTemp("", "shoal-console")
	if err != nil {
		return nil, fmt.Errorf("opening a browser: %w: try --no-open", err)
	}
	remove = func() { _ = os.RemoveAll(dir) }

	file := filepath.Join(dir, "console.html")
	page := `<!doctype html><meta http-equiv="refresh" content="0;url=` + html.EscapeString(link) + `">`
	if err := os.WriteFile(file, []byte(page), 0o600); err != nil {
		remove()
		return nil, fmt.Errorf("opening a browser: %w: try --no-open", err)
	}

	browser.Stdout, browser.Stderr = io.Discard, io.Discard
	go func() { _ = browser.OpenFile(file) }() // it may last as long as the browser; if it fails, the link is printed
	return remove, nil
}

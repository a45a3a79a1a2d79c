package stack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

func newRestrictionsCommand(dockerCLI command.Cli) *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "restrictions [OPTIONS] [STACK]",
		Short: "List or end the restrictions that outlast a stack's removal",
		Long: `List what stays closed although no Compose file says so: a maintenance, and
what was closed by hand in services that were removed since. A later deploy
applies these restrictions again. Without a stack, list those of all stacks,
also of removed stacks. 'shoal ports' lists the locks.

--end requires the admin role. It changes no service: the next deploy does.`,
		Example: `  shoal stack restrictions
  shoal stack restrictions --end web/ports shop`,
		Args: cli.RequiresMaxArgs(1),
	})
	ended := cmd.Flags().String("end", "", "End the restriction with this `name`")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		stack := ""
		if len(args) > 0 {
			stack = args[0]
		}
		if cmd.Flags().Changed("end") {
			return endRestriction(cmd.Context(), dockerCLI, stack, *ended)
		}

		all, err := fetchRestrictions(cmd.Context(), dockerCLI, stack)
		if err != nil {
			return daemon.WithoutPreamble(err)
		}

		printRestrictions(dockerCLI.Out(), all)
		return nil
	}
	return cmd
}

// printRestrictions prints a table whose last column is wrapped.
func printRestrictions(w io.Writer, all []shoalapi.KeptRestriction) {
	rows := append([]shoalapi.KeptRestriction{{Stack: "STACK", Name: "NAME", Text: "RESTRICTION"}}, all...)

	var stackWidth, nameWidth int
	for _, r := range rows {
		stackWidth, nameWidth = max(stackWidth, len(r.Stack)), max(nameWidth, len(r.Name))
	}

	for _, r := range rows {
		stack, name := daemon.Printable(r.Stack), daemon.Printable(r.Name)
		start := fmt.Sprintf("%-*s   %-*s   ", stackWidth, stack, nameWidth, name)
		words := strings.SplitAfter(daemon.Printable(r.Text), " ")
		fmt.Fprintln(w, text.Fill(words, start, strings.Repeat(" ", len(start))))
	}
}

func fetchRestrictions(ctx context.Context, dockerCLI command.Cli, stack string) ([]shoalapi.KeptRestriction, error) {
	var all []shoalapi.KeptRestriction
	path := shoalapi.PathRestrictions + "?" + url.Values{"stack": {stack}}.Encode()
	_, err := daemon.GetJSON(ctx, dockerCLI, path, &all)
	return all, err
}

func endRestriction(ctx context.Context, dockerCLI command.Cli, stack, name string) error {
	if stack == "" {
		return errors.New("--end needs the name of a stack: see 'shoal stack restrictions'")
	}

	path := shoalapi.PathStackRestrictions.For(stack) + "?" + url.Values{"name": {name}}.Encode()
	if err := daemon.SendJSON(ctx, dockerCLI, http.MethodDelete, path, nil, nil); err != nil {
		return daemon.WithoutPreamble(err)
	}

	fmt.Fprintf(dockerCLI.Out(), "Restriction %s has ended. The next deploy of %s follows its files.\n", name, stack)
	return nil
}

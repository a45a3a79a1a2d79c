package stack

import (
	"context"
	"fmt"
	"net/http"
	"os"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/prompt"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newProtectCommand(dockerCLI command.Cli) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   "protect STACK",
		Short: "Refuse changes that take something away from a stack",
		Long: `Protect a stack against mistakes. The swarm then refuses to remove it, and
refuses every change by which it would lose data, a route, a variable, a secret
or an access restriction. That includes rollbacks, deploys from Git and from the
console, other clients, and deploys of other stacks.

To make such a change on purpose, deploy it with --allow KIND.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return setProtection(cmd.Context(), dockerCLI, args[0], shoalapi.Protection{IsProtected: true})
		},
	})
}

func newUnprotectCommand(dockerCLI command.Cli) *cobra.Command {
	return managerCommand(&cobra.Command{
		Use:   "unprotect STACK",
		Short: "End the protection of a stack, so that it can be removed",
		Args:  cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return setProtection(cmd.Context(), dockerCLI, args[0], shoalapi.Protection{})
		},
	})
}

func setProtection(ctx context.Context, dockerCLI command.Cli, stack string, p shoalapi.Protection) error {
	err := daemon.SendJSON(ctx, dockerCLI, http.MethodPost, shoalapi.PathStackProtection.For(stack), p, nil)
	if err != nil {
		return daemon.WithoutPreamble(err)
	}

	state := "protected"
	if !p.IsProtected {
		state = "not protected"
	}
	fmt.Fprintf(dockerCLI.Out(), "Stack %s is %s.\n", stack, state)
	return nil
}

// askAboutLosses returns the value of [deploy.Options.Ask], which is nil unless a person can see a question and answer
// it. Some CI systems give their jobs a terminal.
func askAboutLosses(streams command.Streams) func(context.Context, string) (bool, error) {
	if !streams.In().IsTerminal() || !streams.Err().IsTerminal() || os.Getenv("CI") != "" {
		return nil
	}

	return func(ctx context.Context, question string) (bool, error) {
		fmt.Fprint(streams.Err(), question, " [y/N] ")
		return prompt.ReadYes(ctx, streams.In())
	}
}

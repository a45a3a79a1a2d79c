// Package team holds the subcommands of `console` that serve it to a team and manage that team's people, and
// the command `token`.
package team

import (
	"context"
	"net/http"
	"slices"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const maxResponseBytes = 64 << 20

// Commands returns the subcommands.
func Commands(dockerCLI command.Cli) []*cobra.Command {
	user, secondFactor := newUserCommand(dockerCLI), newSecondFactorCommand(dockerCLI)
	commands := []*cobra.Command{
		newServeCommand(dockerCLI), newStopCommand(dockerCLI), newCACommand(dockerCLI), user, secondFactor,
		newGrantCommand(dockerCLI), newLogoutCommand(dockerCLI), newActivityCommand(dockerCLI),
	}

	for _, cmd := range slices.Concat(commands, user.Commands(), secondFactor.Commands()) {
		cmd.Annotations = daemon.ManagerAnnotations()
		cmd.DisableFlagsInUseLine = true
	}
	return commands
}

func fetchTeam(ctx context.Context, dockerCLI command.Cli, query string) (*cluster.Team, []byte, error) {
	var team cluster.Team
	body, err := daemon.GetJSON(ctx, dockerCLI, shoalapi.PathTeam+query, &team)
	return &team, body, err
}

func changeTeam(ctx context.Context, dockerCLI command.Cli, path string, request any) error {
	return daemon.SendJSON(ctx, dockerCLI, http.MethodPost, path, request, nil)
}

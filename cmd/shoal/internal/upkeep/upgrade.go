package upkeep

import (
	"fmt"
	"net/http"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newFinishUpgradeCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "finish-upgrade",
		Short: "Turn on the defaults of a new version, and give up the way back",
		Long: `After an upgrade the swarm stores nothing that the previous version could not
read, so managers can be downgraded. Features that are on by default, such as
new services following their volumes' data, wait for this command or for the
first use of another new feature. Existing services do not change.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := daemon.Do(cmd.Context(), dockerCLI, http.MethodPost, shoalapi.PathFinishUpgrade, "", nil)
			if err != nil {
				return err
			}

			fmt.Fprintln(dockerCLI.Out(), "The upgrade is finished. Managers can no longer be downgraded.")
			return resp.Body.Close()
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
}

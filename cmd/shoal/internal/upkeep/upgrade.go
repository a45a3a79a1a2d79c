package upkeep

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newFinishUpgradeCommand(dockerCLI command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "finish-upgrade",
		Short: "Finish an upgrade, which rules out a downgrade",
		Long: `After an upgrade, the swarm stores only data that the previous release can
read, so you can still downgrade the managers. This command ends that period.
The first change of a stack ends it too. All managers must be upgraded.

Afterwards you can go back only by restoring the cluster state. The leader
first saves it in its data directory, unless the swarm has autolock.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var finished shoalapi.FinishedUpgrade
			_, err := daemon.DoJSON(cmd.Context(), dockerCLI, http.MethodPost, shoalapi.PathFinishUpgrade,
				daemon.MaxShortResponse, &finished)
			if err != nil {
				return err
			}
			if finished.To < cluster.Level {
				return errors.New("the swarm's leader still runs an earlier version: run 'shoal upgrade' first")
			}

			fmt.Fprintln(dockerCLI.Out(), describeFinish(finished))
			return nil
		},
		Annotations:           daemon.ManagerAnnotations(),
		DisableFlagsInUseLine: true,
	}
}

func describeFinish(finished shoalapi.FinishedUpgrade) string {
	if finished.From >= finished.To {
		return "The upgrade is already finished. Nothing was changed."
	}

	text := "The upgrade is finished. Managers can no longer be downgraded."
	if finished.Saved != "" {
		text += "\nThe cluster state from before is saved: " + daemon.Printable(finished.Saved)
	}
	return text
}

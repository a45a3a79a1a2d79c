package volume

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/internal/cluster"
)

// CheckDrainVacates returns the error that [CheckVacated] would return once a drain has moved the data that tasks use.
func CheckDrainVacates(ctx context.Context, dockerCLI command.Cli, nodeID string) error {
	all, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return CheckVacated(ctx, dockerCLI, nodeID) // it knows which errors do not count
	}

	return checkHoldsNoData(slices.DeleteFunc(all, movesInDrain), nodeID)
}

func movesInDrain(v cluster.VolumeStatus) bool {
	return !v.Lost && len(v.UsedBy) > 0 && !cluster.IsAnchor(v.Name)
}

// warnOfStayingData names the data that a drain leaves on its node: folders that tasks use, and volumes that none does.
func warnOfStayingData(ctx context.Context, cli command.Cli, node string) {
	all, _ := fetchVolumes(ctx, cli, "") // the drain has succeeded, and the tasks tell the same
	for _, v := range all {
		switch isHere := v.Home == node || strings.HasPrefix(v.HomeID, node); {
		case !isHere:
		case !cluster.IsAnchor(v.Name) && len(v.UsedBy) == 0 && !v.Lost && v.Moving == nil:
			fmt.Fprintf(cli.Err(), "WARNING: volume %s stays on %s, because no task needs it now. "+
				"Before you switch the node off, run: shoal volume move %s NODE\n", v.Name, v.Home, v.Ref)
		case cluster.IsAnchor(v.Name) && len(v.UsedBy) > 0:
			fmt.Fprintf(cli.Err(), "WARNING: %s will wait for a folder of %s: to go on elsewhere, copy it, then run "+
				"shoal volume move %s NODE\n", strings.Join(v.UsedBy, ", "), v.Home, v.Ref)
		}
	}
}

// addDrainWarning makes a drain call warnOfStayingData.
func addDrainWarning(root *cobra.Command, cli command.Cli) {
	if update, rest, err := root.Find([]string{"node", "update"}); err == nil && len(rest) == 0 {
		update.PostRun = func(cmd *cobra.Command, args []string) {
			if availability, _ := cmd.Flags().GetString("availability"); availability == "drain" {
				warnOfStayingData(cmd.Context(), cli, args[0])
			}
		}
	}
}

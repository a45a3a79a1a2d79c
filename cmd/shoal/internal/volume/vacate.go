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

// warnOfAnchors names the tasks that cannot leave a drained node, because they use its folders.
func warnOfAnchors(ctx context.Context, cli command.Cli, node string) {
	all, _ := fetchVolumes(ctx, cli, "") // the drain has succeeded, and the tasks tell the same
	for _, v := range all {
		if cluster.IsAnchor(v.Name) && len(v.UsedBy) > 0 && (v.Home == node || strings.HasPrefix(v.HomeID, node)) {
			fmt.Fprintf(cli.Err(), "WARNING: %s will wait for a folder of %s: to go on elsewhere, copy it, then run "+
				"shoal volume move %s NODE\n", strings.Join(v.UsedBy, ", "), v.Home, v.Ref)
		}
	}
}

// addDrainWarning makes a drain call warnOfAnchors.
func addDrainWarning(root *cobra.Command, cli command.Cli) {
	if update, rest, err := root.Find([]string{"node", "update"}); err == nil && len(rest) == 0 {
		update.PostRun = func(cmd *cobra.Command, args []string) {
			if availability, _ := cmd.Flags().GetString("availability"); availability == "drain" {
				warnOfAnchors(cmd.Context(), cli, args[0])
			}
		}
	}
}

package volume

import (
	"context"
	"slices"

	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/internal/cluster"
)

// CheckDrainVacates returns the error that [CheckVacated] would return once a drain has moved the data that tasks use.
func CheckDrainVacates(ctx context.Context, dockerCLI command.Cli, nodeID string) error {
	all, err := fetchVolumes(ctx, dockerCLI, "")
	if err != nil {
		return CheckVacated(ctx, dockerCLI, nodeID) // it knows which errors do not count
	}

	wouldMove := func(v cluster.VolumeStatus) bool { return !v.Lost && len(v.UsedBy) > 0 }
	return checkHoldsNoData(slices.DeleteFunc(all, wouldMove), nodeID)
}

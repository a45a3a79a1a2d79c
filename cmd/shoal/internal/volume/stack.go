package volume

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/cli/cli/command"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster"
)

// fetchTracked returns all volumes, or none from a daemon that keeps no track of them.
func fetchTracked(ctx context.Context, cli command.Cli) ([]cluster.VolumeStatus, error) {
	all, err := fetchVolumes(ctx, cli, "")
	if errdefs.IsNotFound(err) || errdefs.IsNotImplemented(err) {
		return nil, nil
	}
	return all, err
}

// PrintSummary prints the home, the last backup and the problems of the wanted volumes.
func PrintSummary(ctx context.Context, cli command.Cli, isWanted func(cluster.VolumeStatus) bool) error {
	all, err := fetchTracked(ctx, cli)
	all = slices.DeleteFunc(all, func(v cluster.VolumeStatus) bool { return !isWanted(v) })
	if len(all) == 0 {
		return err
	}

	t := daemon.NewTable(cli.Out(), 6)
	fmt.Fprintln(t, "\nVOLUME\tHOME\tLAST BACKUP")
	for _, v := range all {
		backup := "not set up"
		switch {
		case cluster.IsAnchor(v.Name):
			backup = "not possible: a folder of the host"
		case v.Settings.Backup.Place != "":
			backup = formatOutcome(v.Backup.Saved, time.Now())
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", v.Name, formatHome(v), backup)
	}

	for _, v := range all {
		for _, p := range v.Problems {
			fmt.Fprintln(t, progress.Wrap("  "+p.Text, "    "))
		}
	}
	return t.Flush()
}

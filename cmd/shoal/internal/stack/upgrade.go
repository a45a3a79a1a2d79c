package stack

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/progress"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/text"
)

// revisionCommands lists the subcommands of `stack` that make a revision. Deploys and changes of variables check for
// themselves, as do operations. The other commands, such as `stack maintenance`, stay usable during an upgrade.
var revisionCommands = []string{"rollback", "restore", "follow", "sync"}

// checkUpgradeFirst makes a subcommand of `stack` begin with [checkUpgrade].
func checkUpgradeFirst(sub *cobra.Command, cli *dryrun.Cli) {
	run := sub.RunE
	sub.RunE = func(cmd *cobra.Command, args []string) error {
		if err := checkUpgrade(cmd.Context(), cli); err != nil {
			return err
		}
		return run(cmd, args)
	}
}

// checkUpgrade refuses a change of a stack while a manager is older than this client. It warns if the change finishes
// an upgrade. Other failures are left to the command, which may first have errors in the files to report.
func checkUpgrade(ctx context.Context, cli *dryrun.Cli) error {
	var check shoalapi.LevelCheck
	_, err := daemon.DoJSON(ctx, cli.Cli, http.MethodGet, deploy.LevelPath(), daemon.MaxShortResponse, &check)

	switch {
	case errdefs.IsNotFound(err), errdefs.IsNotImplemented(err):
		return refuseOldManagers("the daemon")
	case len(check.OldManagers) > 0:
		return refuseOldManagers("Shoal on " + daemon.Printable(text.List(check.OldManagers)))
	case !check.EndsUpgrade:
		return nil
	}

	effect := "finishes the swarm's upgrade, and rules out a downgrade"
	if cli.InDryRun() {
		effect = "would finish the swarm's upgrade, and rule out a downgrade"
	}
	fmt.Fprintln(cli.Err(), "WARNING: this change", effect)
	return nil
}

func refuseOldManagers(which string) error {
	return errors.New(progress.Wrap("nothing was changed, because "+which+" is older than this client.", "") +
		"\nRun 'shoal upgrade', or use the client of the swarm's version.")
}

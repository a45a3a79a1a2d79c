package stack

import (
	"fmt"
	"time"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
	"shoal.dev/shoal/cmd/shoal/internal/volume"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func newRestoreCommand(dockerCLI *dryrun.Cli) *cobra.Command {
	var at, from string
	cmd := managerCommand(&cobra.Command{
		Use:   "restore [OPTIONS] STACK",
		Short: "Restore a stack's code and data from backups",
		Long: `Restore a stack's volumes from their backups, together with the revision,
secrets, variables and images that belonged to that data. This also brings back
a stack that was removed. Other stacks keep running.

The command shows its plan and asks. Shoal fetches everything before it stops
the stack, and keeps the replaced data as VOLUME@NUMBER. Git deployments and
automatic image updates pause until you resume them.`,
		Args: cli.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range []string{"at", "from"} { // a script's unset variable must not choose the default
				if f := cmd.Flags().Lookup(name); f.Changed && f.Value.String() == "" {
					return fmt.Errorf("--%s is empty", name)
				}
			}

			end, err := volume.ParseEnd(at, time.Local)
			if err != nil {
				return err
			}
			volume.WarnIfAhead(dockerCLI.Err(), end)

			request := shoalapi.StackRestore{Backup: &shoalapi.BackupPoint{At: end, From: from}}
			return runRestore(cmd, dockerCLI, args[0], request)
		},
	})

	cmd.Flags().StringVar(&at, "at", "", "Restore the last backups up to the end of this local `time`, "+
		"such as '2026-12-17 14:30' or 'yesterday 18:00' (default: the newest)")
	cmd.Flags().StringVar(&from, "from", "", "Read only this backup `repository` (default: all)")
	addRestoreFlags(cmd)
	addAllowFlag(cmd.Flags())
	addWaitFlags(cmd, true, "Wait until the stack runs again, and explain why if it does not")
	return cmd
}

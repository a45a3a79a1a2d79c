package stack

import (
	"fmt"
	"slices"
	"sync"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/compose"
	"shoal.dev/shoal/cmd/shoal/internal/edge"
	"shoal.dev/shoal/internal/cluster"
)

func newValidateCommand(dockerCLI command.Cli) *cobra.Command {
	var files, profiles []string
	var readingName string
	check := &cobra.Command{
		Use:   "validate [OPTIONS] [FILE...]",
		Short: "Check Compose files for errors and ignored keys",
		Long: `Check Compose files as 'stack deploy' reads them, and report errors and ignored
keys with their line numbers. Without a file, check what 'shoal deploy' would
find and read in this folder.

The exit code is 1 if a deploy of the files would be refused. Ignored keys are
only warnings.`,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts := fileOptions(cmd.Parent().Flags(), dockerCLI)
			opts.Files, opts.Profiles = slices.Concat(opts.Files, files, args), append(opts.Profiles, profiles...)
			opts.Edge = sync.OnceValue(func() *cluster.EdgeSpec { return edge.Settings(cmd.Context(), dockerCLI) })

			refused, all, err := compose.PrintFindings(dockerCLI.Out(), readingName, opts)
			if err != nil {
				return err
			}

			if refused > 0 {
				return cli.StatusError{StatusCode: 1, Status: fmt.Sprintf("%d of %d findings are errors", refused, all)}
			}
			return nil
		},
	}

	check.Flags().StringSliceVarP(&files, "compose-file", "c", nil, `Path to a Compose file, or "-" to read from stdin`)
	check.Flags().StringArrayVar(&profiles, "profile", nil, `Also check the services of this profile ("*" for all)`)
	check.Flags().StringVar(&readingName, "reading", "", `Read the files as "compose" or as "swarm" does`)
	return check
}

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

// addComposeCommands adds `compose` and `compose validate` to root.
func addComposeCommands(root *cobra.Command, dockerCLI command.Cli) {
	parent := &cobra.Command{
		Use:                   "compose",
		Short:                 "Check Compose files",
		Args:                  refuseOtherCommands,
		FParseErrWhitelist:    cobra.FParseErrWhitelist{UnknownFlags: true}, // as in `compose up -d`
		RunE:                  command.ShowHelp(dockerCLI.Err()),
		DisableFlagsInUseLine: true,
	}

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
			refused, all, err := compose.PrintFindings(dockerCLI.Out(), readingName, compose.Options{
				Files:    slices.Concat(files, args),
				Stdin:    dockerCLI.In(),
				Profiles: profiles,
				Env:      compose.Environment(),
				Edge:     sync.OnceValue(func() *cluster.EdgeSpec { return edge.Settings(cmd.Context(), dockerCLI) }),
			})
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
	parent.AddCommand(check)
	root.AddCommand(parent)
}

// counterparts holds what to use in place of Docker Compose's commands.
var counterparts = map[string]string{
	"up":   "shoal deploy",
	"down": "shoal stack rm STACK",
	"ps":   "shoal stack ps STACK",
	"logs": "shoal stack logs STACK",
	"run":  "shoal service run STACK_SERVICE COMMAND",
	"exec": "shoal exec STACK_SERVICE.1 COMMAND",
}

func refuseOtherCommands(cmd *cobra.Command, args []string) error {
	if len(args) > 0 && counterparts[args[0]] != "" {
		return fmt.Errorf("shoal: unknown command: shoal compose %s\n\nUse '%s'", args[0], counterparts[args[0]])
	}
	return cli.NoArgs(cmd, args)
}

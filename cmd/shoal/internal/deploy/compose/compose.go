// Package compose reads Compose files into swarm objects (see [Load]) and adds `compose validate`. Every command that
// takes such files reads them here, so all report the same errors and warnings, with line numbers.
//
// Files are parsed once (yaml.go), resolved into one document by the Compose specification (resolve.go, with
// include.go and extends.go), adapted in memory to docker/cli's schema (adapt.go) and to the stack's reading
// (reading.go), loaded and converted by docker/cli (load.go, stack.go), and checked with the managers' own validation.
// None of this needs a daemon.
package compose

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/edge"
	"shoal.dev/shoal/internal/cluster"
)

// anyStack stands in for the name of the stack. It is short, so that it makes no object's name too long.
const anyStack = "s"

// AddCommands adds `compose` and `compose validate` to root.
func AddCommands(root *cobra.Command, dockerCLI command.Cli) {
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
			found, err := validateProject(readingName, Options{
				Files:    slices.Concat(files, args),
				Stdin:    dockerCLI.In(),
				Profiles: profiles,
				Env:      Environment(),
				Edge:     sync.OnceValue(func() *cluster.EdgeSpec { return edge.Settings(cmd.Context(), dockerCLI) }),
			})
			if err != nil {
				return err
			}

			refused := 0
			for _, f := range found {
				fmt.Fprintln(dockerCLI.Out(), f)
				if f.fatal {
					refused++
				}
			}

			if refused > 0 {
				return cli.StatusError{
					StatusCode: 1,
					Status:     fmt.Sprintf("%d of %d findings are errors", refused, len(found)),
				}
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

// validateProject returns the findings that the deploy of a new stack would have: `stack deploy` if opts names files,
// and otherwise `shoal deploy`. readingName, unless it is empty, replaces that command's reading.
func validateProject(readingName string, opts Options) (found []finding, err error) {
	name, usual := anyStack, ReadingSwarm
	if len(opts.Files) == 0 {
		usual = ReadingCompose
		name, err = FindProject(&opts, "")
		if errors.Is(err, ErrNoProject) {
			return nil, errors.New("there is no compose.yaml in this folder or above it: name a file")
		}
		if err != nil {
			return nil, err
		}
	}

	opts.Reading, err = ParseReading(cmp.Or(readingName, string(usual)))
	if err != nil {
		return nil, err
	}

	opts.Build = opts.Reading == ReadingCompose
	_, found, err = validate(name, opts)
	return found, err
}

package stack

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/deploy/load/compose"
	"shoal.dev/shoal/cmd/shoal/internal/edge"
	"shoal.dev/shoal/internal/cluster"
)

// anyStack names a stack whose name is unknown. It is short, so that it makes no object's name too long.
const anyStack = "s"

func (p *project) newValidateCommand() *cobra.Command {
	var files, profiles []string
	check := &cobra.Command{
		Use:   "validate [OPTIONS] [FILE...]",
		Short: "Check Compose files for errors and ignored keys",
		Long: `Check this folder's project as 'shoal deploy' would read it, and report errors
and ignored keys with their line numbers. To check other files in the same way,
run 'shoal compose -f FILE validate'. Files that you give as arguments or with
-c are checked as 'shoal stack deploy' would read them for a new stack.

The exit code is 1 if a deploy of the files would be refused. Ignored keys are
only warnings.`,
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			opts, err := p.chooseFilesToValidate(cmd, slices.Concat(files, args))
			if err != nil {
				return err
			}

			opts.Context = cmd.Context()
			opts.Profiles = append(opts.Profiles, profiles...)
			opts.Edge = sync.OnceValue(func() *cluster.EdgeSpec { return edge.Settings(cmd.Context(), p.cli) })

			refused, all, err := compose.PrintFindings(p.cli.Out(), cmp.Or(p.name, anyStack), opts)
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
	addModeFlag(check.Flags(), `Compatibility mode: "compose" or "swarm"`)
	return check
}

// chooseFilesToValidate returns the options of `stack deploy` if files are named in its way, and otherwise those of
// `compose up`.
func (p *project) chooseFilesToValidate(cmd *cobra.Command, named []string) (compose.Options, error) {
	mode, err := readModeFlag(cmd.Flags())
	if err != nil {
		return compose.Options{}, err
	}
	if len(named) == 0 {
		return p.findFileOptions(cmd.Context(), mode)
	}

	opts := deploy.Defaults(deploy.AsDocker)
	if mode == compose.ModeCompose {
		opts = deploy.Defaults(deploy.FromFolder)
	}

	files := fileOptions(p.flags, p.cli)
	files.Files, files.Build = slices.Concat(files.Files, named), opts.Compose.Build
	opts.Stack, opts.Compose = anyStack, files
	return opts.FileOptionsOfNewStack(), nil
}

package stack

import (
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/deploy"
)

// This file has the commands that prepare images for the next `run` or `up`.

func (p *project) newBuildCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "build [OPTIONS] [SERVICE...]",
		Short: "Build images for the next run or up",
	})
	for _, name := range []string{"no-cache", "pull", "quiet", "run-commands"} {
		cmd.Flags().AddFlag(p.deployFlags.Lookup(name))
	}
	withDependencies := cmd.Flags().Bool("with-dependencies", false, "Also build the dependencies of the named services")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		opts, err := p.deployOptions(names)
		if err != nil {
			return err
		}

		opts.SkipsDependencies = !*withDependencies
		return deploy.Build(cmd.Context(), p.cli, opts)
	}
	return cmd
}

func (p *project) newPullCommand() *cobra.Command {
	cmd := managerCommand(&cobra.Command{
		Use:   "pull [OPTIONS] [SERVICE...]",
		Short: "Look up newer images for the next run or up",
		Long: `Ask the registries for the current images of the services' tags. The next 'run'
or 'up' in this folder uses these images, and the nodes download them then.`,
	})
	cmd.Flags().AddFlag(p.deployFlags.Lookup("quiet"))
	withDependencies := cmd.Flags().Bool("include-deps", false, "Also pull the dependencies of the named services")
	ignoresFailures := cmd.Flags().Bool("ignore-pull-failures", false, "Only warn about images that cannot be looked up")
	ignoresBuildable := cmd.Flags().Bool("ignore-buildable", false, "Skip the services that have a build section")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		opts, err := p.deployOptions(names)
		if err != nil {
			return err
		}

		opts.SkipsDependencies, opts.PullsBuildable = !*withDependencies, !*ignoresBuildable
		return deploy.Pull(cmd.Context(), p.cli, opts, *ignoresFailures)
	}
	return cmd
}

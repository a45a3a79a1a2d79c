package machines

import (
	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

type uninstallOptions struct {
	purge bool
	yes   bool
	force bool
}

func newUninstallCommand(dockerCLI command.Cli) *cobra.Command {
	var o uninstallOptions
	cmd := &cobra.Command{
		Use:   "uninstall [OPTIONS]",
		Short: "Remove Shoal from this machine",
		Long: `Stop the daemon and its containers, and remove Shoal's interfaces, firewall
rules, unit and programs, or its package. It works on the machine that it runs
on, whatever the context, and needs root. The data and daemon.json stay for a
later installation, unless you add --purge. Running it again continues.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runUninstall(cmd, dockerCLI, o)
		},
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.BoolVar(&o.purge, "purge", false, "Also delete volumes, images, the swarm's records and daemon.json")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask before --purge deletes them")
	f.BoolVarP(&o.force, "force", "f", false, "Uninstall even if the machine is in a swarm with others")
	return cmd
}

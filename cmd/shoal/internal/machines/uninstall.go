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
		Long: `Stop the daemon and its containers, and remove Shoal's network interfaces,
firewall rules, systemd unit and programs, or its package. The command
requires root, and always acts on this machine, whatever the current context.

Your data and daemon.json are kept unless you add --purge. If the command is
interrupted, run it again to continue.`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runUninstall(cmd, dockerCLI, o)
		},
		DisableFlagsInUseLine: true,
	}

	f := cmd.Flags()
	f.BoolVar(&o.purge, "purge", false, "Also delete volumes, images, the cluster state and daemon.json")
	f.BoolVarP(&o.yes, "yes", "y", false, "Do not ask for confirmation of --purge")
	f.BoolVarP(&o.force, "force", "f", false, "Uninstall even if the machine's swarm has other nodes")
	return cmd
}

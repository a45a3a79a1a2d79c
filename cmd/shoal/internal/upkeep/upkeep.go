// Package upkeep adds the maintenance commands `swarm backup`, `swarm restore`, `swarm health`,
// `swarm finish-upgrade`, `node readmit` and `network check`, and the flag `swarm update --advertise-addr`.
//
// It treats a backup as opaque apart from its magic and digest. Only the daemon interprets the records.
package upkeep

import (
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/encrypt"
)

// AddCommands extends `swarm`, `node` and `network` under root.
func AddCommands(root *cobra.Command, cli command.Cli) {
	root.AddCommand(newPortsCommand(cli), newUnlockCommand(cli))
	for _, c := range root.Commands() {
		if c.Name() == "network" {
			c.AddCommand(newCheckCommand(cli))
		}

		if c.Name() == "node" {
			c.AddCommand(newReadmitCommand(cli))
		}

		if c.Name() == "swarm" {
			c.AddCommand(newBackupCommand(cli), newRestoreCommand(cli), newHealthCommand(cli))
			c.AddCommand(newFinishUpgradeCommand(cli))
			for _, u := range c.Commands() {
				switch u.Name() {
				case "update":
					encrypt.AddUpdateFlag(u, cli)
					addAdvertiseFlag(u, cli)
					addAddressWarning(u, cli)
				case "join", "restore":
					encrypt.AddWarning(u, cli)
					addAddressWarning(u, cli)
				case "init":
					encrypt.AddInitFlag(u, cli)
					addAddressWarning(u, cli)
				}
			}
		}
	}
}

// Package service adds Shoal's own subcommands to `service`, and flags that set Shoal's labels to `service create`
// and `service update`.
//
// It only presents what the daemon reports and contains no scheduling logic.
package service

import (
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"
)

// AddCommands extends `service` under root.
func AddCommands(root *cobra.Command, cli command.Cli) {
	for _, c := range root.Commands() {
		if c.Name() == "service" {
			for _, child := range c.Commands() {
				if child.Name() == "create" || child.Name() == "update" {
					addLabelFlags(child)
				}
			}

			c.AddCommand(
				newScheduleCommand(cli),
				newRunCommand(cli),
				newAutoscaleCommand(cli),
				newExplainCommand(cli),
				newRebalanceCommand(cli),
				newPromoteCommand(cli),
			)
		}
	}
}

// Package stack has the commands for stacks: `deploy`, `compose`, and what Shoal adds to Docker's `stack`. They turn
// flags into the options of package deploy, or into an operation of the leader (operations.go). The child
// through which a manager deploys for Git and for the console uses package deploy too (child.go).
package stack

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/cmd/shoal/internal/deploy"
	"shoal.dev/shoal/cmd/shoal/internal/dryrun"
)

// AddCommands adds `deploy`, `status`, `compose`, `env` and `files`, and extends `stack` under root.
func AddCommands(root *cobra.Command, cli *dryrun.Cli) {
	root.AddCommand(newDeployCommand(cli), newStatusCommand(cli), newComposeCommand(cli), newEnvCommand(cli))
	root.AddCommand(newFilesCommand(cli))

	for _, c := range root.Commands() {
		if c.Name() != "stack" {
			continue
		}

		for _, sub := range c.Commands() {
			switch sub.Name() {
			case "config":
				replaceConfig(sub, cli)
			case "deploy":
				setUpDeploy(sub, cli, deploy.Defaults(deploy.AsDocker))
			case "ls":
				addPreviewsToList(sub, cli)
			case "rm":
				replaceRemove(sub, cli)
			}
		}

		c.AddCommand(newHistoryCommand(cli), newRollbackCommand(cli), newDiffCommand(cli), newLogsCommand(cli))
		c.AddCommand(newFollowCommand(cli), newSyncCommand(cli), newUnfollowCommand(cli), newFollowingCommand(cli))
		c.AddCommand(newProtectCommand(cli), newUnprotectCommand(cli), newRestoreCommand(cli))
		c.AddCommand(newPreviewsCommand(cli), newMaintenanceCommand(cli), newChildCommand(cli))
		c.AddCommand(newSleepCommand(cli), newWakeCommand(cli), newRestrictionsCommand(cli))

		for _, sub := range c.Commands() {
			if slices.Contains(revisionCommands, sub.Name()) {
				checkUpgradeFirst(sub, cli)
			}
			if role, ok := neededRoles[sub.Name()]; ok {
				checkRoleFirst(sub, cli, role)
			}
			if slices.Contains(folderCommands, sub.Name()) {
				defaultToFolder(sub, cli)
			}
		}
	}
}

func errEmptyStack(stack string) error { return fmt.Errorf("nothing found in stack: %s", stack) }

// managerCommand gives c the settings of docker/cli's other stack commands and returns it.
func managerCommand(c *cobra.Command) *cobra.Command {
	c.Annotations = daemon.ManagerAnnotations()
	c.DisableFlagsInUseLine = true
	return c
}

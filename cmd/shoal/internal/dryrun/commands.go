package dryrun

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// options holds what the dry run of one command needs. Most need nothing.
type options struct {
	// needs lists flags, separated by blanks. Without one of them, the command changes nothing.
	needs string
	// confirms means that the command asks a question that it has no --yes for.
	confirms bool
	// onNode means that the command changes a node's membership, and so may have no records to copy.
	onNode bool
	// exact asks for fields by their JSON paths.
	exact bool
}

// changingCommands lists the commands that change the swarm. `up`, `upgrade` and `cloud`, which work on machines,
// have a --dry-run of their own. A test of package main requires every other command to be classed.
var changingCommands = []struct {
	group, names string
	options      options
}{
	{group: "service", names: "create update scale rollback rm run rebalance promote"},
	{group: "", names: "deploy unlock"},
	{group: "compose", names: "up down stop start restart kill rm"},
	{group: "stack", names: "deploy rm rollback restore follow sync unfollow previews protect unprotect maintenance"},
	{group: "stack", names: "sleep wake"},
	{group: "stack", names: "restrictions", options: options{needs: "end"}},
	{group: "secret", names: "create rotate rm"},
	{group: "config", names: "create rotate rm"},
	{group: "env", names: "import set rm"},
	{group: "files", names: "ignore"},
	{group: "node", names: "update promote demote rm retire readmit"},
	{group: "network", names: "create"},
	{group: "network", names: "rm prune", options: options{confirms: true}},
	{group: "system", names: "prune", options: options{confirms: true}},
	{group: "swarm", names: "update import finish-upgrade backup rotate-keys"},
	{group: "swarm", names: "ca unlock-key", options: options{needs: "rotate"}},
	{group: "swarm", names: "join-token", options: options{needs: "rotate once revoke"}},
	{group: "swarm", names: "init join leave restore", options: options{onNode: true}},
	{group: "volume", names: "update adopt forget move recover restore backup"},
	{group: "backup", names: "create update rm"},
	{group: "edge", names: "enable disable"},
	{group: "edge cert", names: "add rm"},
	{group: "dns", names: "add reclaim rm"},
	{group: "registry", names: "login logout"},
	{group: "alert", names: "test"},
	{group: "alert rule", names: "create update rm"},
	{group: "alert receiver", names: "create update rm"},
	{group: "alert silence", names: "create rm"},
	{group: "console", names: "serve stop grant logout"},
	{group: "console 2fa", names: "require optional reset"},
	{group: "console user", names: "create reset rm"},
	{group: "policy", names: "set apply rm"},
	{group: "token", names: "create rm"},
	{group: "", names: "logs", options: options{needs: "forget"}},
	{group: "container", names: "logs", options: options{needs: "forget"}},
}

// AddCommands adds --dry-run and `stack plan` under root. No command may be wrapped afterwards:
// the wrapper would run outside the dry run.
func (c *Cli) AddCommands(root *cobra.Command) {
	if deploy := findCommand(root, "stack deploy"); deploy != nil {
		deploy.Parent().AddCommand(c.newPlanCommand(deploy))
	}

	for _, row := range changingCommands {
		for name := range strings.FieldsSeq(row.names) {
			if cmd := findCommand(root, row.group+" "+name); cmd != nil {
				c.addDryRunFlag(cmd, row.options)
			}
		}
	}
}

func findCommand(c *cobra.Command, path string) *cobra.Command {
	for name := range strings.FieldsSeq(path) {
		i := slices.IndexFunc(c.Commands(), func(x *cobra.Command) bool { return x.Name() == name })
		if i < 0 {
			return nil
		}
		c = c.Commands()[i]
	}
	return c
}

func (c *Cli) addDryRunFlag(cmd *cobra.Command, o options) {
	usage := "Show what would change in the swarm without changing it"
	needed := "--" + strings.ReplaceAll(o.needs, " ", " or --")
	if o.needs != "" {
		usage = "With " + needed + ", show what would change without changing it"
	}

	run := cmd.RunE
	dry := cmd.Flags().Bool("dry-run", false, usage)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !*dry {
			return run(cmd, args)
		}

		isSet := func(name string) bool { return cmd.Flag(name).Value.String() != cmd.Flag(name).DefValue }
		if o.needs != "" && !slices.ContainsFunc(strings.Fields(o.needs), isSet) {
			return fmt.Errorf("--dry-run needs %s, without which this command changes nothing", needed)
		}

		changes, err := c.preview(cmd, args, run, o)
		if err != nil {
			return err
		}

		if cmd.Parent().Name() == "service" {
			c.hideValuesOfStacks(cmd.Context(), changes)
		}
		if len(changes) > 0 || len(c.notes) == 0 {
			PrintChanges(cmd.Context(), c.Out(), changes, Planned)
		}
		for _, note := range c.notes {
			printWrapped(c.Out(), note, "", "")
		}
		return nil
	}
}

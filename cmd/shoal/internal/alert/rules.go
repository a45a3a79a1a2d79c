package alert

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal.dev/shoal/cmd/shoal/internal/daemon"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const defaultRuleDuration = 5 * time.Minute

func (c commands) newRuleGroup() *cobra.Command {
	create := &cobra.Command{
		Use:     "create [OPTIONS] RULE",
		Short:   "Create a rule that alerts when a metric crosses a threshold",
		Example: "shoal alert rule create busy --service 'shop_*' --above cpu=1.5 --for 10m",
		RunE:    c.createRule,
	}
	update := &cobra.Command{Use: "update [OPTIONS] RULE", Short: "Change a rule or turn it off", RunE: c.updateRule}
	update.Flags().Bool("off", false, "Stop checking the rule")
	update.Flags().Bool("on", false, "Check the rule again")
	update.MarkFlagsMutuallyExclusive("on", "off")

	for _, cmd := range []*cobra.Command{create, update} {
		cmd.Args = cli.ExactArgs(1)
		addFlag(cmd, "service", "Watch the services with this `name`; * matches any text")
		addFlag(cmd, "node", "Watch the nodes with this `name`; * matches any text")
		addFlag(cmd, "above", "Alert above this `limit`, such as cpu=1.5 or memory=2G")
		addFlag(cmd, "below", "Alert below this `limit`, such as tasks=3")
		addFlag(cmd, "for", "Alert once the condition has lasted for this `duration` (5m for a new rule)")
		addFlag(cmd, "level", "warning (for a new rule) or critical")
	}

	return daemon.NewManagerGroup(c, "rule", "Manage alert rules", create, update,
		newSettingsList(c, "List the built-in rules and your own", shoalapi.PathRules, printRules),
		c.newRemove("RULE", "Remove your own rules, or reset built-in rules", shoalapi.PathRule))
}

func (c commands) createRule(cmd *cobra.Command, args []string) error {
	spec := cluster.AlertRuleSpec{Name: args[0], For: defaultRuleDuration}
	if err := applyRuleFlags(cmd.Flags(), &spec); err != nil {
		return err
	}
	return c.saveRule(cmd.Context(), shoalapi.PathRules, spec)
}

// saveRule sends a rule's settings, and passes on the swarm's warning about them.
func (c commands) saveRule(ctx context.Context, path string, spec cluster.AlertRuleSpec) error {
	if err := c.change(ctx, http.MethodPost, path, spec, spec.Name); err != nil {
		return err
	}

	if r, err := c.findRule(ctx, spec.Name); err == nil && r.Warning != "" {
		fmt.Fprintln(c.Err(), "WARNING:", r.Warning)
	}
	return nil
}

func (c commands) findRule(ctx context.Context, name string) (*cluster.AlertRuleStatus, error) {
	var rules []cluster.AlertRuleStatus
	if _, err := daemon.GetJSON(ctx, c.Cli, shoalapi.PathRules, &rules); err != nil {
		return nil, err
	}

	i := slices.IndexFunc(rules, func(r cluster.AlertRuleStatus) bool { return r.Spec.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("rule %s not found: see 'shoal alert rule ls'", name)
	}
	return &rules[i], nil
}

func (c commands) updateRule(cmd *cobra.Command, args []string) error {
	rule, err := c.findRule(cmd.Context(), args[0])
	if err != nil {
		return err
	}

	spec := rule.Spec
	if err := applyRuleFlags(cmd.Flags(), &spec); err != nil {
		return err
	}
	return c.saveRule(cmd.Context(), shoalapi.PathRuleUpdate.For(spec.Name), spec)
}

func applyRuleFlags(flags *pflag.FlagSet, spec *cluster.AlertRuleSpec) error {
	if flags.Changed("service") || flags.Changed("node") {
		spec.Service, spec.Node = "", ""
	}
	if flags.Changed("above") || flags.Changed("below") {
		spec.Above, spec.Below = "", ""
	}
	if off, _ := flags.GetBool("off"); flags.Changed("off") {
		spec.Off = off
	}
	if on, _ := flags.GetBool("on"); flags.Changed("on") {
		spec.Off = !on
	}

	return copyFlags(flags, map[string]any{
		"service": &spec.Service,
		"node":    &spec.Node,
		"above":   &spec.Above,
		"below":   &spec.Below,
		"for":     &spec.For,
		"level":   &spec.Level,
	})
}

func printRules(w io.Writer, rules []cluster.AlertRuleStatus) {
	trimZeros := strings.NewReplacer("h0m0s", "h", "m0s", "m")
	table := daemon.NewTable(w, 0, "NAME", "LEVEL", "FOR", "WHEN")
	var warnings []string
	for _, r := range rules {
		if r.Warning != "" {
			warnings = append(warnings, r.Spec.Name+": "+r.Warning)
		}

		level := string(r.Spec.Level)
		if r.Spec.Off {
			level = "off"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", r.Spec.Name, level, trimZeros.Replace(r.Spec.For.String()), r.Condition)
	}
	table.Flush()
	printNotes(w, warnings)
}

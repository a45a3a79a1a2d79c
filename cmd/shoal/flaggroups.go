package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroup is a heading in a command's help, with the names of its flags in their order.
type flagGroup struct{ title, names string }

// flagGroups orders the help of the commands that have many flags, with the everyday ones first.
var flagGroups = map[string][]flagGroup{
	"shoal deploy": {
		{"Options", "dry-run plan file project-name env-file pull prune allow watch"},
		{"Services and images", "profile no-deps scale build no-cache resolve-image with-registry-auth run-commands"},
		{"Waiting and output", "detach wait timeout quiet format"},
		{"Previews and rehearsals", "preview with-data rehearse"},
	},
}

// optionsTemplate is the part of docker/cli's usage template that lists a command's flags.
const optionsTemplate = "\nOptions:\n{{ wrappedFlagUsages . | trimRightSpace}}"

// groupFlags makes the help of c list its flags in groups, if it has any. Flags without a group come last.
func groupFlags(c *cobra.Command) {
	groups := flagGroups[c.CommandPath()]
	if groups == nil {
		return
	}

	var grouped, others []string
	for _, group := range groups {
		grouped = append(grouped, strings.Fields(group.names)...)
	}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if !slices.Contains(grouped, f.Name) {
			others = append(others, f.Name)
		}
	})

	var sections []string
	for _, group := range append(slices.Clone(groups), flagGroup{"Other options", strings.Join(others, " ")}) {
		sections = append(sections,
			fmt.Sprintf("\n%s:\n{{selectFlags . %q | wrappedFlagUsages | trimRightSpace}}", group.title, group.names))
	}

	cobra.AddTemplateFunc("selectFlags", selectFlags)
	c.SetUsageTemplate(strings.Replace(c.UsageTemplate(), optionsTemplate, strings.Join(sections, "\n"), 1))
}

// selectFlags returns a command that has only the named flags of c, in that order.
func selectFlags(c *cobra.Command, names string) *cobra.Command {
	selected := &cobra.Command{}
	selected.Flags().SortFlags = false
	for name := range strings.FieldsSeq(names) {
		selected.Flags().AddFlag(c.Flags().Lookup(name))
	}
	return selected
}

package main

import (
	"strings"

	"github.com/spf13/cobra"
)

// completionSources maps each kind of object to a docker/cli subcommand that completes the names of such objects.
var completionSources = map[string]string{
	"config":  "inspect",
	"network": "inspect",
	"node":    "inspect",
	"secret":  "inspect",
	"service": "inspect",
	"stack":   "ps",
}

// addCompletions gives Shoal's own commands shell completion for their arguments: object names, borrowed from a
// sibling command of docker/cli, or file names.
func addCompletions(root *cobra.Command) {
	for _, group := range root.Commands() {
		object := strings.ToUpper(group.Name())
		source := findSubcommand(group, completionSources[group.Name()])
		for _, c := range group.Commands() {
			if c.ValidArgsFunction != nil {
				continue
			}

			_, args, _ := strings.Cut(c.Use, " ")
			switch {
			case source != nil && strings.Contains(args, object):
				c.ValidArgsFunction = source.ValidArgsFunction
			case strings.Contains(args, "FILE"):
				c.ValidArgsFunction = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
			}
		}
	}
}

// findSubcommand returns the direct subcommand with the given name, or nil.
func findSubcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, c := range parent.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

package main

import (
	"strings"

	"github.com/spf13/cobra"
)

// completionSources name docker/cli's command of each kind of object that completes the objects' names.
var completionSources = map[string]string{
	"config":  "inspect",
	"network": "inspect",
	"node":    "inspect",
	"secret":  "inspect",
	"service": "inspect",
	"stack":   "ps",
}

// addCompletions has our own commands complete names as docker/cli's commands beside them do, and files where they take one.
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

// findSubcommand returns the command of that name below another; nil if there is none.
func findSubcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, c := range parent.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

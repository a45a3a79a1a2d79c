package dryrun

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// diffIgnoredFiles returns a change for each path in a ./ mount that deploys begin or cease to leave as it is.
func (c comparison) diffIgnoredFiles() (changes []shoalapi.DryRunChange) {
	add := func(action string, with, without *store.Snapshot) {
		for stack := range store.List[*cluster.Stack](with) {
			other, exists := store.Get[*cluster.Stack](without, stack.ID)
			for _, path := range stack.Project.Ignored {
				if exists && slices.Contains(other.Project.Ignored, path) {
					continue
				}
				if path != "." && !strings.HasPrefix(path+"/", "../") {
					path = "./" + path
				}

				name := path + " of " + stack.ID
				changes = append(changes, shoalapi.DryRunChange{Kind: "ignored path", Name: name, Action: action})
			}
		}
	}

	add("create", c.after, c.before)
	add("remove", c.before, c.after)
	return changes
}

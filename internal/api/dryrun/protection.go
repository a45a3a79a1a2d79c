package dryrun

import (
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// diffProtections returns a change for each stack whose protection begins or ends.
func (c comparison) diffProtections() (changes []shoalapi.DryRunChange) {
	add := func(action string, with, without *store.Snapshot) {
		for stack := range store.List[*cluster.Stack](with) {
			if stack.IsProtected && !control.IsProtected(without, stack.ID) {
				changes = append(changes, shoalapi.DryRunChange{Kind: "protection of", Name: stack.ID, Action: action})
			}
		}
	}

	add("create", c.after, c.before)
	add("remove", c.before, c.after)
	return changes
}

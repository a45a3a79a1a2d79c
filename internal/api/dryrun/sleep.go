package dryrun

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// diffSleep returns a change for each stack that a command puts to sleep or wakes.
func (c comparison) diffSleep() (changes []shoalapi.DryRunChange) {
	staysAsleep := func(s *cluster.Service) bool {
		reason := intent.OfSleep(s)
		return reason == intent.FallingAsleep || reason == intent.Asleep
	}

	for after := range c.after.Sleepers() {
		before, existed := store.Get[*cluster.Service](c.before, after.ID)
		if !existed || staysAsleep(before) == staysAsleep(after) {
			continue
		}

		change := shoalapi.DryRunChange{Kind: "stack", Name: after.Spec.Labels[cluster.LabelStack], Action: "wake"}
		if staysAsleep(after) {
			change.Action = "put to sleep"
		}
		if !slices.ContainsFunc(changes, func(other shoalapi.DryRunChange) bool { return other.Name == change.Name }) {
			changes = append(changes, change)
		}
	}
	return changes
}

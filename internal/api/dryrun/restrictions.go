package dryrun

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/exposure"
)

// listEndedRestrictions returns a change for each kept restriction that a stack forgets.
func (c comparison) listEndedRestrictions() (changes []shoalapi.DryRunChange) {
	count := func(s *cluster.Stack) int { return len(s.SavedRestrictions) }
	for old := range store.List[*cluster.Stack](c.before) {
		// A restriction also leaves the list when its service returns, but then it stays in the record.
		record, exists := store.Get[*cluster.Stack](c.after, old.ID)
		if count(old) == 0 || (exists && count(record) >= count(old)) {
			continue
		}

		remaining := map[string]bool{}
		for _, r := range drift.ListKeptRestrictions(c.after, old.ID) {
			remaining[r.Name] = true
		}
		for _, r := range drift.ListKeptRestrictions(c.before, old.ID) {
			if !remaining[r.Name] {
				name := r.Name + " of " + old.ID
				changes = append(changes, shoalapi.DryRunChange{Kind: "restriction", Name: name, Action: "remove"})
			}
		}
	}
	return changes
}

// listUnlocked returns a change for each address that a request unlocks, or that no longer waits for that.
func (c comparison) listUnlocked() (changes []shoalapi.DryRunChange) {
	records := slices.Collect(store.List[*cluster.Locks](c.before))
	if slices.Equal(records, slices.Collect(store.List[*cluster.Locks](c.after))) {
		return nil
	}

	had, has := exposure.ListLocks(c.before), exposure.ListLocks(c.after)
	find := func(all []shoalapi.Lock, l shoalapi.Lock) shoalapi.LockState {
		i := slices.IndexFunc(all, func(o shoalapi.Lock) bool { return o.Address == l.Address && o.Class == l.Class })
		if i < 0 {
			return ""
		}
		return all[i].State
	}
	for _, l := range slices.Concat(had, has) {
		change := shoalapi.DryRunChange{Kind: "address", Name: l.Address, Action: "unlock"}
		switch before, after := find(had, l), find(has, l); {
		case before == shoalapi.LockUnlocked && after == "":
			change.Kind, change.Action = "unlock of", "remove"
		case before == "" && after == shoalapi.LockUnlocked, before != "" && after == "":
		default:
			continue
		}
		changes = append(changes, change)
	}
	return changes
}

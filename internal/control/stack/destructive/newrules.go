package destructive

import (
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control/stack/check"
)

// getsNewRules reports whether s is the first version of old whose files are read by today's rules. s may be nil.
func getsNewRules(old, s *service) bool {
	return s != nil && cluster.HasEarlierRules(old.spec.Labels) && !cluster.HasEarlierRules(s.spec.Labels)
}

// markNewRules gives the code [check.NewRules] to the destructive changes of a service that [getsNewRules]. Its user
// may have changed nothing, and so would not look for another volume or password.
func markNewRules(old, s *service, found ...Change) []Change {
	if !getsNewRules(old, s) {
		return found
	}

	for i := range found {
		found[i].Text += " (this version may read its files differently than the one that has deployed it)"
		found[i].Code = check.NewRules
	}
	return found
}

// findAddedUnderNewRules finds the services that are added to a stack whose other services all keep their earlier
// rules, as by `compose run`. Nothing shows whether they get the volumes and secrets that the others have.
func findAddedUnderNewRules(before, after *inventory) (found []Change) {
	isAdded := func(s *service) bool { return before.find(s.name) == nil }
	hasNewRules := func(s *service) bool { return !cluster.HasEarlierRules(s.spec.Labels) }
	others := slices.DeleteFunc(slices.Clone(after.services), isAdded)
	if len(others) == 0 || slices.ContainsFunc(others, hasNewRules) {
		return nil
	}

	for _, s := range after.services {
		if isAdded(s) && hasNewRules(s) {
			found = append(found, Change{
				Code: check.NewRules,
				Kind: shoalapi.AllowData,
				Text: s.name + " may get other volumes and secrets than the rest of its stack, " +
					"which version 0.4 or earlier has deployed",
				Advice: "deploy the whole stack first",
			})
		}
	}
	return found
}

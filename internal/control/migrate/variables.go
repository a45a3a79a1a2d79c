package migrate

import (
	"iter"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
)

// findUnacceptedVariables completes the variables of 0.5.0, which has not recorded whether an admin wrote them. In a
// stack with operators, a value counts as accepted only if the live revision has read it.
func findUnacceptedVariables(snap *store.Snapshot) iter.Seq[cluster.Object] {
	return editAll(snap, func(record *cluster.Variables) bool {
		if record.KnowsAuthors {
			return false
		}

		record.KnowsAuthors = true
		if !control.HasOperators(snap, record.Stack) {
			return true
		}

		live := control.FindLiveUse(snap, record.Stack)
		for _, v := range record.Variables {
			if record.ForPreviews || !hasRead(live, v) {
				record.Unaccepted = record.Unaccepted.With(control.OfUnknownRole(v))
			}
		}
		return true
	})
}

// hasRead reports whether a revision has read a variable as it is stored now.
func hasRead(use cluster.VariableUse, v cluster.Variable) bool {
	// Clients list neither Compose's own settings nor a stored SHOAL_COMMIT, which they count as unset.
	isUnlisted := slices.Contains(use.Unset, v.Name) || strings.HasPrefix(v.Name, "COMPOSE_")
	wasRead := slices.Contains(use.Stored, v.VariableID) || (v.File == cluster.DotEnv && isUnlisted)
	return wasRead && v.ChangedIn <= use.Number
}

package audit

import (
	"cmp"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// maxListedVariables is how many names an entry lists for each kind of change.
const maxListedVariables = 10

// describeVariables names the variables that a write has changed, and never a value. A generated secret has the entry
// of its secret.
func describeVariables(e store.Event) (action, detail string) {
	old, _ := e.Old.(*cluster.Variables)
	now, _ := e.New.(*cluster.Variables)

	var parts []string
	if cmp.Or(now, old).ForPreviews {
		parts = append(parts, "for previews")
	}
	if now == nil {
		return "remove", strings.Join(parts, "; ")
	}

	old = cmp.Or(old, &cluster.Variables{})
	var accepted []string
	for _, v := range old.Unaccepted {
		if _, stays := now.Unaccepted.Find(v.VariableID); !stays && now.Number == old.Number {
			accepted = append(accepted, v.String())
		}
	}
	if len(accepted) > 0 {
		return "update", strings.Join(append(parts, "accepted "+text.ListSome(accepted, maxListedVariables)), "; ")
	}
	if now.Number == old.Number {
		return "", ""
	}

	var set, removed []string
	for _, v := range now.Variables {
		if v.ChangedIn == now.Number {
			set = append(set, v.String())
		}
	}
	for _, v := range old.Variables {
		if _, exists := now.Find(v.VariableID); !exists {
			removed = append(removed, v.String())
		}
	}

	if len(set) > 0 {
		parts = append(parts, "set "+text.ListSome(set, maxListedVariables))
	}
	if len(removed) > 0 {
		parts = append(parts, "removed "+text.ListSome(removed, maxListedVariables))
	}
	return "update", strings.Join(parts, "; ")
}

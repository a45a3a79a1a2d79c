package dryrun

import (
	"maps"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// diffVariables returns a change for each stored variable that differs. It shows no value.
func (c comparison) diffVariables() (out []shoalapi.DryRunChange) {
	add := func(action string, record *cluster.Variables, v cluster.Variable) {
		out = append(out, shoalapi.DryRunChange{
			Kind:   "variable",
			Action: action,
			ID:     record.Key() + "/" + v.String(),
			Name:   v.String(),
		})
	}

	for record := range store.List[*cluster.Variables](c.after) {
		old := c.before.Variables(record.Stack, record.ForPreviews)
		if old == record { // a copy shares the records that it has not written
			continue
		}

		for _, v := range record.Variables {
			if was, existed := old.Find(v.VariableID); !existed {
				add("create", record, v)
			} else if was.Value != v.Value {
				add("update", record, v)
			}
		}
	}

	for old := range store.List[*cluster.Variables](c.before) {
		record := c.after.Variables(old.Stack, old.ForPreviews)
		if old == record {
			continue
		}

		for _, v := range old.Variables {
			if _, exists := record.Find(v.VariableID); !exists {
				add("remove", old, v)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(old.Secrets)) {
			if record.Secrets[name] == nil {
				out = append(out, shoalapi.DryRunChange{Kind: "generated secret", Action: "remove", Name: name})
			}
		}
	}
	return out
}

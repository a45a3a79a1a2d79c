package control

import (
	"cmp"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// OfUnknownRole returns the entry for a value whose author may be an operator or an admin, so its removal counts too.
func OfUnknownRole(v cluster.Variable) cluster.UnacceptedVariable {
	return cluster.UnacceptedVariable{VariableID: v.VariableID, By: v.ChangedBy, ReplacesAccepted: true}
}

// FindLiveUse returns how the last revision that went live has read its variables. It is zero if none has.
func FindLiveUse(snap *store.Snapshot, name string) cluster.VariableUse {
	stack, _ := store.Get[*cluster.Stack](snap, name)
	for _, o := range slices.Backward(cmp.Or(stack, &cluster.Stack{}).Outcomes) {
		if config, ok := store.Get[*cluster.Config](snap, o.ID); ok && o.WasLive {
			revision, _ := cluster.ParseRevision(&config.Spec) // other data has no variables
			return *cmp.Or(revision.Variables, &cluster.VariableUse{})
		}
	}
	return cluster.VariableUse{}
}

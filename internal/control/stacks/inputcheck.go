package stacks

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/text"
)

// maxNamedInputs is how many variables a refusal names.
const maxNamedInputs = 10

// checkInputs holds an admin's submission to the operator restrictions if it has read an operator's input that no admin
// has accepted. Only the client knows what such an input has shaped, so every change counts. before is the cluster state
// without the submission, and d has all of it.
func (d draft) checkInputs(ctx context.Context, sub *submission, before *store.Snapshot) error {
	after := d.snapshot()
	hasReadInputs := sub.isFromFiles() && sub.Variables != nil
	hasPlaceholders := d.m.IsFork() && sub.IsUnfinished // they would look like changes of host folders
	isRestricted := !actsAsAdmin(ctx) || after.Preview(sub.stack) != nil
	if !hasReadInputs || hasPlaceholders || isRestricted {
		return nil
	}

	inputs := sub.describeUnaccepted(after)
	if len(inputs) == 0 {
		return nil
	}

	operator := roles.Person{Name: "an operator", Grants: []cluster.Grant{cluster.OperatorOf(sub.stack)}}
	for _, change := range listStackChanges(before, after) {
		if err := operator.CheckChange(after, change); err != nil {
			return refusal("%s\nThis deploy has read what no admin has accepted, so nothing was changed:\n%s\n"+
				"Guide: shoal docs team", err, strings.Join(inputs, "\n"))
		}
	}
	return nil
}

// describeUnaccepted returns, for each unaccepted input of a submission, who has written it and how to accept it.
func (s *submission) describeUnaccepted(snap *store.Snapshot) (inputs []string) {
	record := snap.Variables(s.stack, false)

	var used []cluster.VariableID
	for _, v := range record.Variables {
		if hasRead(*s.Variables, v.VariableID) {
			used = append(used, v.VariableID)
		}
	}
	used = record.WithSources(used) // an admin's value may refer to an operator's

	// A client does not list every variable that it has found missing, so each removal counts.
	read := slices.DeleteFunc(slices.Clone(listUnaccepted(snap, record)),
		func(v cluster.UnacceptedVariable) bool { return !v.IsRemoved && !slices.Contains(used, v.VariableID) })

	for _, v := range read[:min(len(read), maxNamedInputs)] {
		inputs = append(inputs, "- "+v.Describe(s.stack))
	}
	if more := len(read) - maxNamedInputs; more > 0 {
		inputs = append(inputs, "- "+text.Count(more, "more variable"))
	}

	if by := s.Variables.FilesBy; by != nil && !by.IsAdmin {
		inputs = append(inputs, fmt.Sprintf("- %s has deployed the files of revision %d.\n"+
			"  To accept them, deploy the stack from a folder that you have checked.",
			cmp.Or(by.Name, "an unknown user"), s.BasedOn))
	}
	return inputs
}

// listStackChanges returns the differences between two states in the kinds of record that a Compose file describes. It
// covers all stacks, because a variable can also choose an object's name.
func listStackChanges(before, after *store.Snapshot) []store.Event {
	return slices.Concat(
		listChanges(before, after, func(a, b *cluster.Service) bool { return control.SameSpec(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Network) bool { return isStoredAlike(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Secret) bool { return isStoredAlike(a.Spec, b.Spec) }),
		listChanges(before, after, func(a, b *cluster.Config) bool { return isStoredAlike(a.Spec, b.Spec) }),
	)
}

// listChanges returns an event for each record of one kind that was created, changed or removed.
func listChanges[T interface {
	cluster.Object
	comparable
}](before, after *store.Snapshot, isSame func(a, b T) bool) (changes []store.Event) {
	for record := range store.List[T](after) {
		change := store.Event{Kind: record.Kind(), ID: record.Key(), New: record}
		if old, existed := store.Get[T](before, record.Key()); existed {
			if old == record || isSame(old, record) {
				continue
			}
			change.Old = old
		}
		changes = append(changes, change)
	}

	for old := range store.List[T](before) {
		if _, exists := store.Get[T](after, old.Key()); !exists {
			changes = append(changes, store.Event{Kind: old.Kind(), ID: old.Key(), Old: old})
		}
	}
	return changes
}

// isStoredAlike reports whether a and b are equal, apart from the difference between nil and empty.
func isStoredAlike(a, b any) bool {
	x, errX := store.Marshal(a)
	y, errY := store.Marshal(b)
	return errX == nil && errY == nil && slices.Equal(x, y)
}

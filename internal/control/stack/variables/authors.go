package variables

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/lib/text"
)

// noteAuthor returns what is unaccepted after the person in ctx has made a change, which has turned old into changed.
func noteAuthor(
	ctx context.Context,
	old *cluster.Variables,
	change cluster.VariableChange,
	changed cluster.VariableSet,
) cluster.Unaccepted {
	who, _ := roles.PersonFrom(ctx)
	list := old.Unaccepted
	for _, name := range change.Names() {
		id, _ := old.Resolve(change.File, name) // Apply has resolved it before
		before, existed := old.Find(id)
		after, exists := changed.Find(id)

		entry, wasUnaccepted := list.Find(id)
		entry.ReplacesAccepted = entry.ReplacesAccepted || (existed && !wasUnaccepted) || old.HasFallback(id)
		entry.VariableID, entry.By, entry.IsRemoved = id, who.Name, !exists

		switch {
		case existed && slices.Contains(change.Generate, name): // it keeps a value that nobody has looked at
		case roles.ActsAsAdmin(ctx):
			list = list.Without(id)
		case reflect.DeepEqual(before, after): // an operator's repetition leaves the value its author
		case entry.IsRemoved && !entry.ReplacesAccepted: // the variables are as an admin has last left them
			list = list.Without(id)
		default:
			list = list.With(entry)
		}
	}
	return list
}

// revertAuthors returns what is unaccepted after [cluster.VariableSet.Revert]. Each value that returns has its author
// again.
func revertAuthors(record *cluster.Variables) cluster.Unaccepted {
	undo, list := record.Undo, record.Unaccepted

	var reverted []cluster.VariableID
	for _, v := range record.Variables {
		if v.ChangedIn == undo.Number {
			reverted = append(reverted, v.VariableID)
		}
	}
	for _, v := range undo.Before {
		if _, exists := record.Find(v.VariableID); !exists {
			reverted = append(reverted, v.VariableID)
		}
	}

	for _, id := range reverted {
		list = list.Without(id)
		if earlier, wasUnaccepted := undo.Unaccepted.Find(id); wasUnaccepted {
			list = list.With(earlier)
		}
	}
	return list
}

// keepRemovals returns what must stay of a record that the person in ctx deletes, or nil if nothing must. Otherwise an
// operator could make an admin's next deploy fall back to the defaults in its files.
func keepRemovals(ctx context.Context, snap *store.Snapshot, old *cluster.Variables) *cluster.Variables {
	if roles.ActsAsAdmin(ctx) {
		return nil
	}

	record := cluster.ShallowCopy(old)
	for _, v := range old.Variables {
		removal := cluster.VariableChange{File: v.File, Remove: []string{v.Name}}
		record.Unaccepted = noteAuthor(ctx, record, removal, cluster.VariableSet{})
	}
	if len(record.Unaccepted) == 0 {
		return nil
	}

	record.VariableSet, record.Secrets, record.Undo = cluster.VariableSet{Number: old.Number + 1}, nil, nil
	return record
}

// listUnacceptedOfOthers returns [shoalapi.Variables.Unaccepted] for the person in ctx.
func listUnacceptedOfOthers(ctx context.Context, snap *store.Snapshot, record *cluster.Variables) cluster.Unaccepted {
	who, _ := roles.PersonFrom(ctx)
	switch {
	case roles.ActsAsAdmin(ctx):
		return record.Unaccepted
	case who.Via == "git": // operators can deploy any repository that way, so their variables gain them nothing
		return nil
	}

	isOwn := func(v cluster.UnacceptedVariable) bool { return v.By == who.Name }
	return slices.DeleteFunc(slices.Clone(record.Unaccepted), isOwn)
}

// FindFilesAuthor returns the author of a revision's files. Before 0.6.0 an operator could replace them
// without a trace, so their author has no name, and is an admin only if nobody else deploys the stack.
func FindFilesAuthor(snap *store.Snapshot, stack string, r cluster.Revision) cluster.InputAuthor {
	if r.Variables != nil && r.Variables.FilesBy != nil {
		return *r.Variables.FilesBy
	}

	follow, followsGit := store.Get[*cluster.Follow](snap, stack)
	isFromRestrictedGit := r.Commit != nil && followsGit && !follow.Spec.Unfenced
	return cluster.InputAuthor{IsAdmin: !isFromRestrictedGit && !control.HasOperators(snap, stack)}
}

// ListAwaited returns the variables of a record that can hold up a change of an admin-only service.
func ListAwaited(record *cluster.Variables) (ids []cluster.VariableID) {
	for _, v := range record.Unaccepted {
		ids = append(ids, v.VariableID)
	}
	return ids
}

// DescribeAwaited returns a reminder if a stack with an admin-only service has unaccepted variables.
func DescribeAwaited(snap *store.Snapshot, stack string) []string {
	awaited := ListAwaited(snap.Variables(stack, false))
	isAdminOnly := func(s *cluster.Service) bool { return roles.CheckConfined(snap, &s.Spec) != nil }
	if len(awaited) == 0 || !slices.ContainsFunc(snap.StackServices(stack), isAdminOnly) {
		return nil
	}

	return []string{fmt.Sprintf("An operator's change of %s awaits acceptance, and can hold up changes to admin-only "+
		"services: an admin runs 'shoal env accept -p %s'.", ListVariableIDs(awaited), stack)}
}

// ListVariableIDs names some variables in a message.
func ListVariableIDs(ids []cluster.VariableID) string {
	var names []string
	for _, id := range ids {
		names = append(names, id.String())
	}
	return text.ListSome(names, 10)
}

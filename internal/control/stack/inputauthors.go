package stack

import (
	"cmp"
	"context"
	"reflect"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// This file records who has written a stack's variables and files. inputcheck.go acts on that.
// See docs/internals/design/authorization.md.

// actsAsAdmin reports whether the operator restrictions are lifted for the requests of ctx.
func actsAsAdmin(ctx context.Context) bool { return roles.Require(ctx, roles.Administer, "") == nil }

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
		case actsAsAdmin(ctx):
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
	if actsAsAdmin(ctx) {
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
	case actsAsAdmin(ctx):
		return record.Unaccepted
	case who.Via == "git": // operators can deploy any repository that way, so their variables gain them nothing
		return nil
	}

	isOwn := func(v cluster.UnacceptedVariable) bool { return v.By == who.Name }
	return slices.DeleteFunc(slices.Clone(record.Unaccepted), isOwn)
}

// findFilesAuthor returns the author of a revision's files. Before 0.6.0 an operator could replace them
// without a trace, so their author has no name, and is an admin only if nobody else deploys the stack.
func findFilesAuthor(snap *store.Snapshot, stack string, r cluster.Revision) cluster.InputAuthor {
	if r.Variables != nil && r.Variables.FilesBy != nil {
		return *r.Variables.FilesBy
	}

	follow, followsGit := store.Get[*cluster.Follow](snap, stack)
	isFromRestrictedGit := r.Commit != nil && followsGit && !follow.Spec.Unfenced
	return cluster.InputAuthor{IsAdmin: !isFromRestrictedGit && !control.HasOperators(snap, stack)}
}

// noteFilesAuthor sets the [cluster.VariableUse.FilesBy] of a submission that has Variables.
func (s *submission) noteFilesAuthor(ctx context.Context, snap *store.Snapshot) {
	s.Variables = new(*s.Variables) // the request's own stays as it is
	author := control.NewInputAuthor(ctx, snap)
	s.Variables.FilesBy = author
	if author == nil {
		return
	}

	config, exists := snap.ConfigByName(cluster.RevisionName(s.stack, cmp.Or(s.BasedOn, latestNumber(snap, s.stack))))
	if !exists {
		return
	}

	base := readRevision(config)
	earlier := findFilesAuthor(snap, s.stack, base)
	isRereadByAdmin := author.IsAdmin && s.BasedOn != 0 // who has not seen the stored files
	isAcceptance := author.IsAdmin && !earlier.IsAdmin
	if isRereadByAdmin || (s.repeatsSources(base) && !isAcceptance) {
		s.Variables.FilesBy = &earlier
	}
}

// repeatsSources reports whether a submission has the files of a revision, and the options with which they were read.
func (s *submission) repeatsSources(r cluster.Revision) bool {
	if r.Variables == nil || !slices.Equal(s.Files, r.Files) || !slices.Equal(s.Attachments, r.Attachments) {
		return false
	}

	// What follows from the stored variables may differ. Any other field counts, also one that is added later.
	options := func(use cluster.VariableUse) string {
		use.Number, use.Stored, use.Unset, use.EnvFiles, use.FilesBy = 0, nil, nil, nil, nil
		use.Images = nil
		encoded, _ := store.Marshal(use) // it is plain data
		return string(encoded)
	}
	return options(*s.Variables) == options(*r.Variables)
}

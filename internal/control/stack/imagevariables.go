package stack

import (
	"context"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/control/stack/variables"
)

// A variable that chooses an image belongs to the release, so every rollback and restore takes its stored value back.
// Otherwise the next change of any variable would release the undone version again.

// vouchForImageVariables sets the [cluster.ImageVariable.IsAccepted] of a deploy, whose Variables are its own copy.
func (s *submission) vouchForImageVariables(ctx context.Context, snap *store.Snapshot) {
	unaccepted := snap.VariablesForDeploy(s.stack).Unaccepted
	s.Variables.Images = slices.Clone(s.Variables.Images)
	for i, v := range s.Variables.Images {
		_, isUnaccepted := unaccepted.Find(v.VariableID)
		s.Variables.Images[i].IsAccepted = roles.ActsAsAdmin(ctx) && !isUnaccepted
	}
}

// takeBackImageVariables stores the values that have chosen the images of the revision to which a submission returns.
func (d draft) takeBackImageVariables(ctx context.Context, sub *submission) error {
	if sub.returnsTo == nil {
		return nil
	}

	snap, number := d.State(), sub.out.RolledBackTo
	changes := snap.VariablesForDeploy(sub.stack).ListImageChanges(*sub.returnsTo)
	if len(changes) == 0 {
		return nil
	}
	if snap.Preview(sub.stack) != nil {
		sub.report(check.StoredVariables,
			"all previews share the stored value of %s, so it stays, and chooses the image of the next deploy",
			variables.ListVariableNames(changes))
		return nil
	}

	who, _ := roles.PersonFrom(ctx)
	author := ""
	if !roles.ActsAsAdmin(ctx) { // an admin has not seen this choice among the earlier values
		author = who.Name
		for i := range changes {
			changes[i].IsAccepted = false
		}
	}

	record, err := variables.WithImageVariables(d.Draft, sub.stack, changes, who.Name, author)
	if err != nil { // that must not stop a rollback
		sub.report(check.StoredVariables, "the stored value of %s cannot go back, so the next deploy uses today's: %v",
			variables.ListVariableNames(changes), err)
		return nil
	}

	if sub.isFromFiles() && sub.Variables != nil { // the client has read the files with these values
		sub.Variables.Number = record.Number
	}

	note := variables.DescribeReturnOfVariables(changes, number)
	if sub.cause.ReplacesData() {
		sub.restoreNotes = append(sub.restoreNotes, note)
	} else {
		sub.report(check.UndoneChanges, "%s", note)
	}
	return variables.Write(ctx, d.Draft, record)
}

// choosesOtherImages reports whether files that were read again name other images than their revision has. That
// happens if the revision or the client is too old to know which variables choose images.
func choosesOtherImages(reread *shoalapi.Submission, revision cluster.Revision) bool {
	return slices.ContainsFunc(reread.Services, func(s shoalapi.SubmittedService) bool {
		had, exists := revision.Services[s.Spec.Name]
		return exists && had.Labels[labelFileImage] != s.Spec.Labels[labelFileImage]
	})
}

package stack

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/text"
)

// A variable that chooses an image belongs to the release, so every rollback and restore takes its stored value back.
// Otherwise the next change of any variable would release the undone version again.

// vouchForImageVariables sets the [cluster.ImageVariable.IsAccepted] of a deploy, whose Variables are its own copy.
func (s *submission) vouchForImageVariables(ctx context.Context, snap *store.Snapshot) {
	unaccepted := snap.VariablesForDeploy(s.stack).Unaccepted
	s.Variables.Images = slices.Clone(s.Variables.Images)
	for i, v := range s.Variables.Images {
		_, isUnaccepted := unaccepted.Find(v.VariableID)
		s.Variables.Images[i].IsAccepted = actsAsAdmin(ctx) && !isUnaccepted
	}
}

// takeBackImageVariables stores the values that have chosen the images of the revision to which a submission returns.
func (d draft) takeBackImageVariables(ctx context.Context, sub *submission) error {
	if sub.returnsTo == nil {
		return nil
	}

	snap, number := d.snapshot(), sub.out.RolledBackTo
	changes := snap.VariablesForDeploy(sub.stack).ListImageChanges(*sub.returnsTo)
	if len(changes) == 0 {
		return nil
	}
	if snap.Preview(sub.stack) != nil {
		sub.report(check.StoredVariables,
			"all previews share the stored value of %s, so it stays, and chooses the image of the next deploy",
			listVariableNames(changes))
		return nil
	}

	who, _ := roles.PersonFrom(ctx)
	author := ""
	if !actsAsAdmin(ctx) { // an admin has not seen this choice among the earlier values
		author = who.Name
		for i := range changes {
			changes[i].IsAccepted = false
		}
	}

	record, err := d.withImageVariables(sub.stack, changes, who.Name, author)
	if err != nil { // that must not stop a rollback
		sub.report(check.StoredVariables, "the stored value of %s cannot go back, so the next deploy uses today's: %v",
			listVariableNames(changes), err)
		return nil
	}

	if sub.isFromFiles() && sub.Variables != nil { // the client has read the files with these values
		sub.Variables.Number = record.Number
	}

	note := describeReturnOfVariables(changes, number)
	if sub.cause.ReplacesData() {
		sub.restoreNotes = append(sub.restoreNotes, note)
	} else {
		sub.report(check.UndoneChanges, "%s", note)
	}
	return d.writeVariables(ctx, record)
}

// withImageVariables returns a stack's record with earlier values, which the user named by stores. Those that were not
// an admin's need an admin's acceptance again, as the work of author, which may be "".
func (d draft) withImageVariables(
	stack string,
	changes []cluster.ImageVariable,
	by, author string,
) (*cluster.Variables, error) {
	snap := d.snapshot()
	record := cluster.ShallowCopy(snap.Variables(stack, false))
	record.Number = cmp.Or(record.Number, snap.Index()) // as in changeVariables

	next, err := record.WithImageVariables(changes, by, d.m.Store.Now())
	if err != nil {
		return nil, err
	}

	record.VariableSet = next
	for _, v := range changes {
		record.Unaccepted = record.Unaccepted.Without(v.VariableID)
		if !v.IsAccepted {
			record.Unaccepted = record.Unaccepted.With(cluster.UnacceptedVariable{
				VariableID:       v.VariableID,
				By:               author,
				IsRemoved:        v.IsUnset,
				ReplacesAccepted: true,
			})
		}
	}
	return record, nil
}

// settleImageVariables makes the stored variables choose the images that run, once the latest revision has been rolled
// back automatically. It follows [draft.settleVariables], which knows only what the revision itself has stored.
func (d draft) settleImageVariables(stack *cluster.Stack) {
	snap, o := d.snapshot(), stack.Latest()
	config, exists := store.Get[*cluster.Config](snap, o.ID)
	if !exists || !o.WentBack || snap.Preview(stack.ID) != nil {
		return
	}

	failed := cmp.Or(readRevision(config).Variables, &cluster.VariableUse{})
	if len(failed.Images) == 0 {
		return
	}

	services, stored := findDriftOf(snap, stack).services, snap.Variables(stack.ID, false)
	live := control.FindLiveUse(snap, stack.ID)

	var kept, returned []cluster.ImageVariable
	for _, v := range failed.Images {
		earlier, wasUsed := live.FindImageVariable(v.VariableID)
		if !wasUsed || slices.Contains(failed.Local, v.VariableID) {
			continue
		}

		current, _ := stored.Find(v.VariableID)
		isNewer := current.ChangedIn > failed.Number && !stored.Matches(v)
		hasChanged := earlier.Value != v.Value || earlier.IsUnset != v.IsUnset
		switch {
		case isNewer, !hasChanged:
		case slices.ContainsFunc(v.Services, func(name string) bool { return services[name].KeptNewCode }):
			// With the earlier value, the next deploy would start the old image on upgraded data.
			kept = append(kept, v)
		case stored.Matches(v):
			returned = append(returned, earlier)
		}
	}

	changes := slices.DeleteFunc(slices.Concat(kept, returned), stored.Matches)
	if len(changes) > 0 {
		record, err := d.withImageVariables(stack.ID, changes, "", "")
		if err != nil {
			o.Reason += "\nThe stored value of " + listVariableNames(changes) + " may not fit the images that run."
			return
		}
		d.put(func(tx *store.Tx) { tx.Write(store.PutSpec(record)) })
	}

	if len(returned) > 0 {
		o.Reason += "\n" + describeReturnOfVariables(returned, stack.LastServed().Number)
	}
	if len(kept) > 0 {
		o.Reason += "\nThe stored value of " + listVariableNames(kept) + " stays, because it chooses an image that stays."
	}
}

// describeReturnOfVariables returns a sentence without values, which may be confidential.
func describeReturnOfVariables(changes []cluster.ImageVariable, revision int) string {
	return fmt.Sprintf("What is stored for %s goes back too, so that it chooses the image of revision %d.",
		listVariableNames(changes), revision)
}

func listVariableNames(all []cluster.ImageVariable) string {
	var names []string
	for _, v := range all {
		names = append(names, v.String())
	}
	return text.ListSome(names, 10)
}

// choosesOtherImages reports whether files that were read again name other images than their revision has. That
// happens if the revision or the client is too old to know which variables choose images.
func choosesOtherImages(reread *shoalapi.Submission, revision cluster.Revision) bool {
	return slices.ContainsFunc(reread.Services, func(s shoalapi.SubmittedService) bool {
		had, exists := revision.Services[s.Spec.Name]
		return exists && had.Labels[labelFileImage] != s.Spec.Labels[labelFileImage]
	})
}

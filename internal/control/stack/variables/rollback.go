package variables

import (
	"cmp"
	"fmt"
	"slices"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/stack/drift"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/lib/text"
)

// Settle takes back the variables of a revision that is rolled back automatically, unless a service goes on
// working with them. If the revision ends in any other way, it forgets the earlier values.
func Settle(d control.Draft, stack *cluster.Stack) {
	record := cluster.ShallowCopy(d.State().Variables(stack.ID, false))
	if record.Undo == nil {
		return
	}

	switch latest := stack.Latest(); {
	case latest.ID != record.Undo.Revision: // a later revision has been made with the new values
	case latest.WentBack && len(latest.Working) == 0:
		record.Unaccepted = revertAuthors(record)
		record.VariableSet = record.Revert(*record.Undo)
	case stack.IsRollingOut():
		return
	}

	record.Undo = nil
	d.Apply(store.PutSpec(record))
}

// WithImageVariables returns a stack's record with earlier values, which the user named by stores. Those that were not
// an admin's need an admin's acceptance again, as the work of author, which may be "".
func WithImageVariables(
	d control.Draft, stack string,
	changes []cluster.ImageVariable,
	by, author string,
) (*cluster.Variables, error) {
	snap := d.State()
	record := cluster.ShallowCopy(snap.Variables(stack, false))
	record.Number = cmp.Or(record.Number, snap.Index()) // as in Change

	next, err := record.WithImageVariables(changes, by, d.Now())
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

// SettleImages makes the stored variables choose the images that run, once the latest revision has been rolled
// back automatically. It follows [Settle], which knows only what the revision itself has stored.
func SettleImages(d control.Draft, stack *cluster.Stack) {
	snap, o := d.State(), stack.Latest()
	config, exists := store.Get[*cluster.Config](snap, o.ID)
	if !exists || !o.WentBack || snap.Preview(stack.ID) != nil {
		return
	}

	failed := cmp.Or(history.ReadRevision(config).Variables, &cluster.VariableUse{})
	if len(failed.Images) == 0 {
		return
	}

	services, stored := drift.ScanRecord(snap, stack).Services, snap.Variables(stack.ID, false)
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
		record, err := WithImageVariables(d, stack.ID, changes, "", "")
		if err != nil {
			o.Reason += "\nThe stored value of " + ListVariableNames(changes) + " may not fit the images that run."
			return
		}
		d.Apply(store.PutSpec(record))
	}

	if len(returned) > 0 {
		o.Reason += "\n" + DescribeReturnOfVariables(returned, stack.LastServed().Number)
	}
	if len(kept) > 0 {
		o.Reason += "\nThe stored value of " + ListVariableNames(kept) +
			" stays, because it chooses an image that stays."
	}
}

// DescribeReturnOfVariables returns a sentence without values, which may be confidential.
func DescribeReturnOfVariables(changes []cluster.ImageVariable, revision int) string {
	return fmt.Sprintf("What is stored for %s goes back too, so that it chooses the image of revision %d.",
		ListVariableNames(changes), revision)
}

// ListVariableNames names some variables in a message.
func ListVariableNames(all []cluster.ImageVariable) string {
	var names []string
	for _, v := range all {
		names = append(names, v.String())
	}
	return text.ListSome(names, 10)
}

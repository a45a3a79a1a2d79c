// Package variables keeps the values that `shoal env` stores for a stack, and the secrets that Shoal generates for it.
// It records who has set each value, because an admin must accept an operator's value before that can change an
// admin-only service. It also takes the values back when their revision is rolled back automatically.
package variables

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/history"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/lib/apierr"
)

var validStackName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,60}$`)

// Controller serves the requests about stored variables.
type Controller struct{ control *control.Control }

// New returns a Controller that works on the cluster state of c.
func New(c *control.Control) *Controller { return &Controller{c} }

// Variables returns what is stored for a stack or for its previews; see [shoalapi.PathStackVariables].
func (c *Controller) Variables(
	ctx context.Context,
	stack string,
	forPreviews, withValues bool,
) (*shoalapi.Variables, error) {
	snap, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if withValues {
		if err := roles.Require(ctx, roles.SeeValues, stack); err != nil {
			return nil, err
		}
	}
	if !visible.To(ctx).SeesStack(stack) {
		return &shoalapi.Variables{}, nil
	}

	record := snap.VariablesForDeploy(stack)
	if forPreviews {
		record = snap.Variables(stack, true)
	}

	out := &shoalapi.Variables{VariableSet: record.Clone().(*cluster.Variables).VariableSet}
	out.AwaitsAcceptance = ListAwaited(record)
	if inputs := control.ListVariableInputs(snap, record); len(inputs) > 0 && roles.ActsAsAdmin(ctx) {
		out.Acceptance = inputs.Fingerprint()
	}
	if visible.To(ctx).SeesValues(stack) {
		out.Unaccepted = listUnacceptedOfOthers(ctx, snap, record)
		out.GeneratedSecrets = slices.Sorted(maps.Keys(record.Secrets))
	}
	if !withValues {
		for i := range out.Variables {
			out.Variables[i].Value, out.Variables[i].Template = "", nil
		}
	}
	return out, nil
}

// VariableSets lists the sets of variables of the stacks that the person in ctx sees, sorted by stack.
func (c *Controller) VariableSets(ctx context.Context) ([]shoalapi.VariableSetSummary, error) {
	snap, err := c.control.Snapshot(ctx)
	if err != nil {
		return nil, err
	}

	sets := []shoalapi.VariableSetSummary{}
	for record := range visible.List[*cluster.Variables](visible.To(ctx), snap) {
		sets = append(sets, shoalapi.VariableSetSummary{
			Stack:            record.Stack,
			ForPreviews:      record.ForPreviews,
			IsDeployed:       len(snap.StackServices(record.Stack)) > 0,
			Variables:        len(record.Variables),
			GeneratedSecrets: len(record.Secrets),
			UpdatedAt:        record.UpdatedAt,
		})
	}

	slices.SortStableFunc(sets, func(a, b shoalapi.VariableSetSummary) int { return cmp.Compare(a.Stack, b.Stack) })
	return sets, nil
}

// ChangeVariables stores a change, which the next deploy uses. It returns the variables without their values.
func (c *Controller) ChangeVariables(
	ctx context.Context,
	stack string,
	forPreviews bool,
	change cluster.VariableChange,
) (*shoalapi.Variables, error) {
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return nil, err
	}

	err := c.control.InOneGroup(ctx, func(ctx context.Context, d control.Draft) error {
		record := d.State().Variables(stack, forPreviews)
		if change.Accepts != "" {
			return acceptVariables(ctx, d, record, change.Accepts)
		}
		return Change(ctx, d, record, change)
	})
	if err != nil {
		return nil, err
	}
	return c.Variables(ctx, stack, forPreviews, false)
}

// acceptVariables makes the unaccepted variables of a record those of the admin in ctx, if they have the fingerprint.
func acceptVariables(ctx context.Context, d control.Draft, record *cluster.Variables, fingerprint string) error {
	if err := roles.Require(ctx, roles.Administer, ""); err != nil {
		return err
	}

	inputs := control.ListVariableInputs(d.State(), record)
	if inputs.Fingerprint() != fingerprint {
		return apierr.Refusal(
			"the variables of stack %s were changed meanwhile, so nothing was accepted: check them again",
			record.Stack)
	}

	d.Put(func(tx *store.Tx) { inputs.Accept(ctx, tx, record.Stack) })
	return nil
}

// RemoveVariables deletes all variables and generated secrets of a stack that has been removed, or of its previews.
func (c *Controller) RemoveVariables(ctx context.Context, stack string, forPreviews bool) error {
	if err := roles.Require(ctx, roles.Deploy, stack); err != nil {
		return err
	}

	return c.control.Write(ctx, func(tx *store.Tx) error {
		record, exists := store.Get[*cluster.Variables](tx.Snapshot, cluster.VariablesKey(stack, forPreviews))
		switch {
		case !exists:
			return apierr.NotFound("variables of stack", stack)
		case !forPreviews && control.IsProtected(tx.Snapshot, stack):
			return apierr.Refusal("stack %s is protected: run 'shoal stack unprotect %[1]s' first\n"+
				"Guide: shoal docs deploy#protect-a-stack", stack)
		case !forPreviews && len(tx.StackServices(stack)) > 0:
			return apierr.Refusal("stack %s is deployed: name the variables to remove, or remove the stack first",
				stack)
		}

		if rest := keepRemovals(ctx, tx.Snapshot, record); rest != nil {
			tx.Write(store.PutSpec(rest))
		} else {
			tx.Write(store.Delete(record))
		}
		return nil
	})
}

// Change writes the record old with a change, in the name of the person in ctx.
func Change(
	ctx context.Context, d control.Draft, old *cluster.Variables, change cluster.VariableChange,
) error {
	snap := d.State()
	if err := checkNoLocalValue(snap, old, change); err != nil {
		return err
	}

	// Revisions may remember the numbers of a set that was deleted, so a new set starts above them.
	set := old.VariableSet
	set.Number = cmp.Or(set.Number, snap.Index())

	who, _ := roles.PersonFrom(ctx)
	record := cluster.ShallowCopy(old)
	changed, err := set.Apply(record.Unaccepted.SkipRemoved(change), who.Name, d.Now())
	if err != nil {
		return err
	}

	// An admin who repeats an operator's change accepts it, although no value changes.
	unaccepted := noteAuthor(ctx, record, change, changed)
	if changed.Number == set.Number && slices.Equal(unaccepted, record.Unaccepted) {
		return nil
	}

	record.VariableSet, record.Unaccepted = changed, unaccepted
	return Write(ctx, d, record)
}

// checkNoLocalValue refuses to generate a variable that the stack has from somebody's env file or shell. The new value
// would take precedence, and lock the stack out of its database.
func checkNoLocalValue(snap *store.Snapshot, record *cluster.Variables, change cluster.VariableChange) error {
	revisions := snap.Revisions(record.Stack)
	if len(change.Generate) == 0 || len(revisions) == 0 || record.ForPreviews {
		return nil
	}

	use := cmp.Or(history.ReadRevision(revisions[len(revisions)-1]).Variables, &cluster.VariableUse{})
	for _, id := range use.Local {
		if _, isStored := record.Find(id); !isStored && slices.Contains(change.Generate, id.Name) {
			return apierr.Refusal("stack %s already has a value for %s, and --generate never overwrites:\n"+
				"store that value with 'shoal env import'", record.Stack, id)
		}
	}
	return nil
}

// Write creates or replaces a record, with the permission check and audit entry of the person in ctx.
func Write(ctx context.Context, d control.Draft, record *cluster.Variables) error {
	snap := d.State()
	_, exists := store.Get[*cluster.Variables](snap, record.Key())
	switch preview := snap.Preview(record.Stack); {
	case !validStackName.MatchString(record.Stack):
		return apierr.Invalid("invalid stack name %.70q: use up to 61 of a-z, 0-9, _ and -", record.Stack)
	case preview != nil:
		return apierr.Refusal("%s is a preview, and all previews of a stack share their variables:\n"+
			"use 'shoal env set --previews -p %s'", preview.ID, preview.Parent)
	case !exists && snap.Count(cluster.KindVariables) >= control.MaxVariableSets:
		return apierr.Refusal(
			"a swarm can store variables for %d stacks: run 'shoal env rm --all' for removed stacks\n"+
				"To list them: shoal env ls --all-stacks",
			control.MaxVariableSets)
	}

	record.KnowsAuthors = true
	return d.Manager.Update(ctx, func(tx *store.Tx) error {
		tx.Write(store.PutSpec(record))
		return nil
	})
}

// Exist reports whether anything is stored that a deploy of the stack must read.
func Exist(snap *store.Snapshot, stack string) bool {
	record := snap.VariablesForDeploy(stack)
	return record.Number > 0 || len(record.Secrets) > 0
}

// maxGeneratedSecrets limits the values that one stack's [cluster.Variables.Secrets] keeps.
const maxGeneratedSecrets = 50

// GenerateSecret gives the spec of a missing secret the value that it had before `stack rm`, or else a new value.
func GenerateSecret(ctx context.Context, d control.Draft, stack string, spec *swarm.SecretSpec) error {
	spec.Data = nil
	if _, exists := d.State().SecretByName(spec.Name); exists {
		return nil
	}

	record := d.State().Variables(stack, false).Clone().(*cluster.Variables)
	spec.Data = record.Secrets[spec.Name]
	switch {
	case spec.Data != nil:
		return nil
	case len(record.Secrets) >= maxGeneratedSecrets:
		return apierr.Invalid("a stack can have %d generated secrets: give this secret a file", maxGeneratedSecrets)
	case record.Secrets == nil:
		record.Secrets = map[string][]byte{}
	}

	spec.Data = []byte(cluster.GenerateValue())
	record.Secrets[spec.Name] = spec.Data
	return Write(ctx, d, record)
}

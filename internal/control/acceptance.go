package control

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/audit"
	"shoal.dev/shoal/internal/control/policy"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/check"
	"shoal.dev/shoal/internal/lib/text"
)

// This file has the rule for operators' inputs: while a stack has one that no admin has accepted, a request may do only
// what an operator's could. Nothing traces an input's influence, since any list of paths misses one.
// See docs/internals/design/authorization.md.

// OperatorInput is an input that no admin has accepted, and that stands in the way of a request.
type OperatorInput struct {
	// Version identifies the input and its content. It reveals no value.
	Version string
	// Origin is who has written what, Effect what requires the admin role, and Advice how to check or replace it.
	Origin, Effect, Advice string
	// Action is the request that the Advice names, if it names one.
	Action shoalapi.RemedyAction
	// Accept makes it the admin's. It is nil if the resulting spec is all that there is to remember.
	Accept func(*store.Tx, *cluster.InputAuthor)
}

// OperatorInputs lists each version once.
type OperatorInputs []OperatorInput

// Add appends an input, unless the list has it.
func (all *OperatorInputs) Add(input OperatorInput) {
	if !slices.ContainsFunc(*all, func(other OperatorInput) bool { return other.Version == input.Version }) {
		*all = append(*all, input)
	}
}

// StackRequest is what a request does in a stack.
type StackRequest struct {
	Stack string
	// Before and After are the cluster state around the request, and Changes has the records that it writes.
	Before, After *store.Snapshot
	Changes       []store.Event
	// Specs has what the stack's tasks would run.
	Specs []*swarm.ServiceSpec
	// ReadsVariables means that a client has made the specs from files. Files is set if those are an operator's.
	ReadsVariables bool
	Files          *OperatorInput
	// IsRestore means that secrets and configs which Before lacks come from a backup.
	IsRestore bool
}

// Find adds the inputs that stand in the way of a request. Operators and previews are restricted anyway.
func (all *OperatorInputs) Find(ctx context.Context, r StackRequest) {
	if _, isFenced := fencedPerson(ctx); isFenced || r.After.Preview(r.Stack) != nil {
		return
	}

	if variables := r.listVariables(); len(variables) > 0 || r.Files != nil {
		all.findRefusedChanges(r, variables)
	}

	for _, spec := range r.Specs {
		all.findObjects(r, spec)
	}
}

// findRefusedChanges adds the files and the variables of a request if it does something that no operator could.
func (all *OperatorInputs) findRefusedChanges(r StackRequest, variables cluster.Unaccepted) {
	addAll := func(change store.Event, effect string) {
		if r.Files != nil {
			files := *r.Files
			files.Effect = effect
			all.Add(files)
		}
		for _, v := range variables {
			all.Add(newVariableInput(r.After.Variables(r.Stack, false), v, effect))
		}
	}

	operator := roles.Person{Name: "an operator", Grants: []cluster.Grant{cluster.OperatorOf(r.Stack)}}
	for _, change := range r.Changes {
		if err := operator.CheckChange(r.After, change); err != nil {
			addAll(change, describeRefusedChange(change, err))
		}
	}
}

// listVariables returns the stack's unaccepted variables. A restore or a rollback that stores an earlier value without
// reading it is not held up by that value.
func (r StackRequest) listVariables() cluster.Unaccepted {
	before, after := r.Before.Variables(r.Stack, false), r.After.Variables(r.Stack, false)
	return slices.DeleteFunc(slices.Clone(after.Unaccepted), func(v cluster.UnacceptedVariable) bool {
		was, _ := before.Find(v.VariableID)
		is, _ := after.Find(v.VariableID)
		return !r.ReadsVariables && was.ChangedIn != is.ChangedIn
	})
}

// describeRefusedChange returns why a change requires the admin role. The refusal of an operator names only a service's
// first privilege, and that of its old spec, which is not what an admin must judge.
func describeRefusedChange(change store.Event, refusal error) string {
	if s, isService := change.New.(*cluster.Service); isService && len(roles.ListPrivileges(&s.Spec)) > 0 {
		return DescribeAdminOnly(nil, &s.Spec)
	}
	if t, isTask := change.New.(*cluster.Task); isTask {
		return "a command in service " + t.ServiceName + " requires the admin role"
	}
	return refusal.Error()
}

// DescribeAdminOnly returns why operators may not change a service. It needs snap only for one without privileges.
func DescribeAdminOnly(snap *store.Snapshot, spec *swarm.ServiceSpec) string {
	if len(roles.ListPrivileges(spec)) > 0 {
		privileges := roles.ListPrivileges(new(policy.Strip(*spec))) // an operator's file can claim a grant
		return fmt.Sprintf("service %s has %s", spec.Name, text.List(privileges))
	}
	return fmt.Sprintf("service %s needs an admin: %s", spec.Name, roles.CheckConfined(snap, spec))
}

// plainWord matches what a shell takes as it is. An operator chooses the names that an admin is advised to paste.
var plainWord = regexp.MustCompile(`^[\w./][\w:./-]*$`)

func newVariableInput(record *cluster.Variables, v cluster.UnacceptedVariable, effect string) OperatorInput {
	flags := "-p " + record.Stack
	if v.File != cluster.DotEnv {
		flags += " --for " + v.File
	}

	verb := "stored"
	advice := fmt.Sprintf("to see its value, run 'shoal env get %s %s'; to make it yours, run "+
		"'shoal env set --no-deploy %[1]s %[2]s=VALUE'", flags, v.Name)
	if v.IsRemoved {
		verb = "removed"
		advice = fmt.Sprintf("to agree, repeat that with 'shoal env rm --no-deploy %s %s'", flags, v.Name)
	}
	if !plainWord.MatchString(v.File) || !plainWord.MatchString(v.Name) {
		advice = fmt.Sprintf("to accept it, run 'shoal env accept -p %s'", record.Stack)
	}

	stored, _ := record.Find(v.VariableID)
	return OperatorInput{
		Version: fmt.Sprintf("variable %q %q %d", v.File, v.Name, stored.ChangedIn),
		Origin:  fmt.Sprintf("%s has %s variable %s", cmp.Or(v.By, "an unknown user"), verb, v.VariableID),
		Effect:  effect,
		Advice:  advice,
		Accept: func(tx *store.Tx, _ *cluster.InputAuthor) {
			accepted := cluster.ShallowCopy(tx.Variables(record.Stack, record.ForPreviews))
			accepted.Unaccepted = accepted.Unaccepted.Without(v.VariableID)
			tx.Write(store.PutSpec(accepted))
		},
	}
}

// ListVariableInputs returns all unaccepted variables of a record.
func ListVariableInputs(snap *store.Snapshot, record *cluster.Variables) (all OperatorInputs) {
	for _, v := range record.Unaccepted {
		all = append(all, newVariableInput(record, v, ""))
	}
	return all
}

// findObjects adds the secrets, configs and images of operators that an admin-only service gets.
func (all *OperatorInputs) findObjects(r StackRequest, spec *swarm.ServiceSpec) {
	for _, o := range findOperatorObjects(r.Before, r.After, spec) {
		kind, id := o.record.Kind(), o.record.Key()
		version := fmt.Sprint(kind, " ", id)
		advice := fmt.Sprintf("to make it yours, give it your own content with 'shoal %s rotate %s FILE'", kind, o.name)

		_, existed := FindObject(r.Before, kind, id)
		img, isImage := o.record.(*cluster.Image)
		switch {
		case !existed && r.IsRestore:
			continue // the service had it when the backup was made
		case !existed: // a generated secret from before `stack rm`, which gets another ID in each attempt
			version = fmt.Sprint(kind, " ", o.name, " ", r.Before.Variables(r.Stack, false).Version.Index)
		case isImage && img.BuiltWith != nil: // the next attempt may build it again, and get another ID
			version = fmt.Sprint("build ", o.name, " ", img.BuiltWith.Version)
			advice = fmt.Sprintf("accept it if you trust all those inputs, or run 'shoal env accept -p %s' "+
				"and build it again with --no-cache", r.Stack)
		case isImage:
			advice = "to make it yours, build or push it yourself"
		}

		all.Add(OperatorInput{
			Version: version,
			Origin:  o.String(),
			Effect:  DescribeAdminOnly(r.After, spec),
			Advice:  advice,
			Accept: func(tx *store.Tx, admin *cluster.InputAuthor) {
				if record, exists := FindObject(tx.Snapshot, kind, id); exists {
					SetInputAuthor(tx, record, admin)
				}
			},
		})
	}
}

// Fingerprint returns the value of --allow that accepts these inputs, and no other version of them. So an operator
// cannot swap one after the admin has looked, and a script cannot accept in advance.
func (all OperatorInputs) Fingerprint() string {
	var versions []string
	for _, input := range all {
		versions = append(versions, input.Version)
	}

	slices.Sort(versions)
	return fmt.Sprintf("%s%.6x", shoalapi.AcceptancePrefix, sha256.Sum256([]byte(strings.Join(versions, "\n"))))
}

// Judge returns the inputs as findings, and a refusal unless there are none or allow accepts exactly these. A request
// that no admin attends accepts nothing: a Git deployment stores its --allow.
func (all OperatorInputs) Judge(stack string, allow []string, isAttended bool) ([]shoalapi.PlanFinding, error) {
	kind := ""
	if isAttended {
		kind = all.Fingerprint()
	}

	var found []shoalapi.PlanFinding
	for _, input := range all {
		found = append(found, check.Caller{Allow: allow}.Judge(shoalapi.PlanFinding{
			Code:   check.OperatorInput,
			Text:   input.Origin + ", and " + input.Effect,
			Remedy: shoalapi.Remedy{Text: input.Advice, Allow: kind, Action: input.Action},
		}))
	}
	if len(shoalapi.FilterFindings(found, shoalapi.SeverityRefusal)) == 0 {
		return found, nil
	}

	conclusion := "Nothing was changed. Once you have checked this, add --allow " + kind
	switch {
	case !isAttended:
		conclusion = "Nothing was changed, since no admin is present to accept this.\n" +
			"An admin accepts variables with 'shoal env accept -p " + stack + "',\n" +
			"and other inputs by deploying the stack from its folder."
	case slices.ContainsFunc(allow, shoalapi.IsAcceptance):
		conclusion = "These inputs are not the ones that you have accepted, so check them again.\n" + conclusion
	}

	message := "an operator's input could take effect with an admin's rights:\n" + check.List(found) + "\n" + conclusion
	return found, check.Refuse(message+"\nGuide: shoal docs team", found)
}

// Accept makes the inputs those of the admin in ctx, and records that.
func (all OperatorInputs) Accept(ctx context.Context, tx *store.Tx, stack string) {
	who, _ := roles.PersonFrom(ctx)
	admin := NewInputAuthor(ctx)

	var entries []cluster.Audit
	for _, input := range all {
		if input.Accept != nil {
			input.Accept(tx, admin)
		}

		entries = append(entries, cluster.Audit{
			Action: "accept",
			Object: cluster.KindStack,
			Name:   stack,
			Stack:  stack,
			Detail: input.Origin,
		})
	}
	audit.Write(tx, who, entries...)
}

// RestrictsBuild reports whether an admin's build for a stack must obey the operator restrictions. number is that of
// the variables which its client has read, if that is known: an operator may have removed a value since.
func (c *Control) RestrictsBuild(stack string, number *uint64) bool {
	snap := c.Replica()
	return snap != nil && restrictsBuild(snap, stack, number)
}

func restrictsBuild(snap *store.Snapshot, stack string, number *uint64) bool {
	record := snap.VariablesForDeploy(stack)
	hasChanged := number != nil && *number != record.Number
	return len(record.Unaccepted) > 0 || (hasChanged && HasOperators(snap, stack))
}

// findBuildInputs returns the operators' inputs that may be in an image which an admin has just built, or nil.
func (m *Manager) findBuildInputs(snap *store.Snapshot, req shoalapi.AddImage) *cluster.BuildInputs {
	record := snap.VariablesForDeploy(req.Stack)

	var inputs OperatorInputs
	var names []string
	for _, v := range record.Unaccepted {
		inputs, names = append(inputs, newVariableInput(record, v, "")), append(names, "variable "+v.String())
	}

	// A FROM can name any tag, and only operators of the stack can move one in its repositories.
	for img := range store.List[*cluster.Image](snap) {
		i := slices.IndexFunc(img.Names, func(name string) bool {
			return cluster.IsSwarmTag(name) && cluster.StackOfImageName(name) == req.Stack
		})
		if i >= 0 && isOperators(snap, img) {
			inputs, names = append(inputs, OperatorInput{Version: img.ID}), append(names, "image "+img.Names[i])
		}
	}

	// An operator may have removed a value during the build. An older client does not tell when it has read them.
	hasChanged := m.Store.Now().Sub(record.UpdatedAt) < cluster.ImageGrace
	if req.VariablesNumber != nil {
		hasChanged = *req.VariablesNumber != record.Number
	}
	if hasChanged && HasOperators(snap, req.Stack) {
		inputs = append(inputs, OperatorInput{Version: fmt.Sprint("variables ", record.Number)})
		names = append(names, "variables that may have changed meanwhile")
	}

	if len(inputs) == 0 {
		return nil
	}

	// A restricted build shares its cache mounts with the operators' builds, so a harmless value is not all to judge.
	listed := text.ListSome(names, 3)
	if restrictsBuild(snap, req.Stack, req.VariablesNumber) {
		listed = "the operators' build cache and " + listed
	}
	return &cluster.BuildInputs{Names: listed, Version: inputs.Fingerprint()}
}
